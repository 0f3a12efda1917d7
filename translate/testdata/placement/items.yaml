files:
  Containers:
  - First: true
    Image: gpu:1
    Log: default_placed_cccccccc-cccc-4ccc-8ccc-cccccccccccc/gpu
    Task: gpu
  - First: true
    Image: side:1
    Log: default_placed_cccccccc-cccc-4ccc-8ccc-cccccccccccc/side
    Task: side
