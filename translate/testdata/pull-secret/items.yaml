files:
  Containers:
  - First: true
    Image: registry.example.org/private:1
    Log: default_private_bbbbbbbb-bbbb-4bbb-8bbb-bbbbbbbbbbbb/private
    Task: private
