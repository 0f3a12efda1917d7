files:
  Containers:
  - First: true
    Image: busybox:1.36
    Log: default_probed_11111111-2222-3333-4444-555555555555/web
    Task: web
