services:
  shop:
    image: example/shop:2
    environment:
      A: "{{.Task.Slot"
