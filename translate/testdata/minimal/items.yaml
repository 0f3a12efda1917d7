files:
  Containers:
  - First: true
    Image: busybox:1.36
    Log: default_hello_11111111-1111-4111-8111-111111111111/hello
    Program:
      Words:
      - - Text: sh
      - - Text: -c
      - - Text: echo hello; sleep 3600
    Task: hello
