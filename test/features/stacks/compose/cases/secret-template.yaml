services:
  shop:
    image: example/shop:2
    secrets: [page]
secrets:
  page: {file: config-template.txt, template_driver: golang}
