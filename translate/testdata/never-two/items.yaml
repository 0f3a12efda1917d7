files:
  Containers:
  - First: true
    Image: a:1
    Log: default_pair_55555555-5555-4555-8555-555555555555/one
    SharePID: true
    Task: one
  - First: true
    Image: b:1
    Log: default_pair_55555555-5555-4555-8555-555555555555/alloc
    Policy: Always
    SharePID: true
    Task: alloc-
