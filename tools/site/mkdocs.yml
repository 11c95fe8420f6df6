# `make site` builds docs/ with this configuration. hooks.py derives the navigation from docs/README.md.
site_name: leat
site_description: An embedded, Kafka-compatible streaming log for Go
docs_dir: ../../docs
site_dir: ../../dist/site
use_directory_urls: false
exclude_docs: |
  *.go
hooks: [hooks.py]
plugins: [search]

theme:
  name: material
  font: false # the pages load nothing from other hosts
  features: [content.code.copy, navigation.tabs, navigation.sections, navigation.footer, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default, primary: teal }
    - { media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal }

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the anchors of GitHub

validation:
  anchors: warn
  unrecognized_links: warn
  nav:
    omitted_files: ignore # the decision records and the upgrade steps have their own lists
