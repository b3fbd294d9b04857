services:
  shop:
    image: example/shop:2
    environment:
      ROLE: '{{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}'
