files:
  Containers:
  - First: true
    Image: busybox
    Log: default_report_5d0c3c0e-7f4b-4a55-9a57-0c1f4b1f6a10/report
    Task: report
