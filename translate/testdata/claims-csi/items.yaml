files:
  Containers:
  - First: true
    Image: web:1
    Log: default_web_bbbbbbbb-2222-4222-8222-222222222222/web
    Task: web
