items:
- Key: reg_username_de6bc19e544f1879
  Optional: true
  Registry:
    Image: registry.example.org/private:1
    Part: username
    Secrets:
    - regcred
- Key: reg_password_5266f3d54ad2a2d2
  Optional: true
  Registry:
    Image: registry.example.org/private:1
    Part: password
    Secrets:
    - regcred
