files:
  Containers:
  - First: true
    Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/always
    Task: always
  - First: true
    Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/failing
    Task: failing
  - First: true
    Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/rules
    Task: rules
  - First: true
    Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/never
    Task: never
