files:
  Containers:
  - First: true
    Image: busybox:1.36
    Init: true
    Log: default_p_dddddddd-dddd-4ddd-8ddd-dddddddddddd/init
    Task: init
  - Image: busybox:1.36
    Log: default_p_dddddddd-dddd-4ddd-8ddd-dddddddddddd/c
    Task: c
  - Ephemeral: true
    Image: busybox:1.36
    Log: default_p_dddddddd-dddd-4ddd-8ddd-dddddddddddd/debugger
    Task: debugger
