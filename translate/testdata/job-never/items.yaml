files:
  Containers:
  - First: true
    Image: perl:5.34
    Log: default_pi-x7_44444444-4444-4444-8444-444444444444/pi
    Pod:
      cpuLimit: 1000
      cpuShares: 1000
    Program:
      Words:
      - - Text: perl
      - - Text: -Mbignum=bpi
      - - Text: -wle
      - - Text: print bpi(2000)
    Task: pi
