files:
  Containers:
  - First: true
    Image: tool:1
    Init: true
    Log: default_app_33333333-3333-4333-8333-333333333333/prepare
    Program:
      Words:
      - - Text: prepare
    Task: prepare
  - Image: proxy:1
    Log: default_app_33333333-3333-4333-8333-333333333333/proxy
    Task: proxy
  - Image: tool:1
    Init: true
    Log: default_app_33333333-3333-4333-8333-333333333333/migrate
    Program:
      Words:
      - - Text: migrate
    Task: migrate
  - Image: app:1
    Log: default_app_33333333-3333-4333-8333-333333333333/app
    Task: app
  - Image: log:1
    Log: default_app_33333333-3333-4333-8333-333333333333/log
    Task: log
