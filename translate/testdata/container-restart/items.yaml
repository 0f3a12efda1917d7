files:
  Containers:
  - Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/always
    Task: always
  - Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/failing
    Task: failing
  - Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/rules
    Task: rules
  - Image: a:1
    Log: default_mixed_99999999-9999-4999-8999-999999999999/never
    Task: never
