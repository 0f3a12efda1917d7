files:
  Containers:
  - First: true
    Image: db:1
    Log: data_db-0_bbbbbbbb-1111-4111-8111-111111111111/db
    Task: db
  - First: true
    Image: backup:1
    Log: data_db-0_bbbbbbbb-1111-4111-8111-111111111111/backup
    Task: backup
