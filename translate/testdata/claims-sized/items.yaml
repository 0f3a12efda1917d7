files:
  Containers:
  - First: true
    Image: c:1
    Log: default_p_bbbbbbbb-6666-4666-8666-666666666661/c
    Task: c
