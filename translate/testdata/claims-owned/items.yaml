files:
  Containers:
  - First: true
    Image: db:1
    Log: data_db-0_bbbbbbbb-3333-4333-8333-333333333333/db
    Task: db
