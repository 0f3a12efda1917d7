files:
  Containers:
  - First: true
    Image: shop:1
    Log: prod_shop-0_6f1c7a52-3f0e-4f0b-9a51-0d2b1c3e4f51/web
    Task: web
  - Ephemeral: true
    Image: busybox:1.36
    Log: prod_shop-0_6f1c7a52-3f0e-4f0b-9a51-0d2b1c3e4f51/debugger
    Program:
      Env:
      - Name: PASSWORD
        Value:
        - Item: sec_sec_password_3b7a94841dcc4235
      - Name: POD_IP
        Value:
        - Text: $(K8S_POD_ADDRESS)
      Words:
      - - Text: sh
      - - Text: -c
      - - Text: 'echo '
        - Item: sec_sec_password_3b7a94841dcc4235
        - Text: ' at '
        - Text: $(K8S_POD_ADDRESS)
    Target: web
    Task: debugger
  - Ephemeral: true
    Image: busybox:1.36
    Log: prod_shop-0_6f1c7a52-3f0e-4f0b-9a51-0d2b1c3e4f51/plain
    Task: plain
  - Ephemeral: true
    Image: busybox:1.36
    Log: prod_shop-0_6f1c7a52-3f0e-4f0b-9a51-0d2b1c3e4f51/root
    Task: root
  Items:
  - ConfigMap:
      Key: greeting
      Name: conf
    Key: cm_conf_greeting_409ef1001dbbdb83
    Optional: true
  - Key: tok__7cc4320221f6b6be
    Token:
      ExpirationSeconds: 3607
  - Key: sec_sec_password_3b7a94841dcc4235
    Secret:
      Key: password
      Name: sec
  Volumes:
  - Files:
    - Item: cm_conf_greeting_409ef1001dbbdb83
      Mode: 420
      Path: greeting
    Name: conf
  - Files:
    - Item: tok__7cc4320221f6b6be
      Mode: 420
      Path: token
    Name: kube-api-access-x
