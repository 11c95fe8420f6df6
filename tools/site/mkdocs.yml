# The configuration of Zensical. prepare.py appends the navigation.
site_name: leat
site_description: An embedded, Kafka-compatible streaming log for Go
use_directory_urls: false

theme:
  font: false # the pages load nothing from other hosts
  features: [content.code.copy, navigation.tabs, navigation.sections, navigation.footer, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the anchors of GitHub

validation:
  invalid_links: true
  invalid_link_anchors: true
