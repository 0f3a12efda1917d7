files:
  Containers:
  - First: true
    Image: db:1
    Log: data_db-0_bbbbbbbb-7777-4777-8777-777777777777/db
    Task: db
