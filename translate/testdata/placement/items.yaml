files:
  Containers:
  - Image: gpu:1
    Log: default_placed_cccccccc-cccc-4ccc-8ccc-cccccccccccc/gpu
    Task: gpu
  - Image: side:1
    Log: default_placed_cccccccc-cccc-4ccc-8ccc-cccccccccccc/side
    Task: side
