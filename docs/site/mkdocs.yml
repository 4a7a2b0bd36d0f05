# The site of `make docs`. hooks.py adds the navigation, and the pages that are not in docs/.
site_name: dkv
docs_dir: ..
site_dir: ../../build/docs
use_directory_urls: false # so that links work without a server
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
exclude_docs: |
  /README.md
  /site/*
  !/site/site.css
  !/site/icon.svg
hooks: [hooks.py]

theme:
  name: material
  font: false # the default fonts come from the network
  logo: site/icon.svg
  favicon: site/icon.svg
  palette: {primary: black, accent: blue}
  features: [content.code.copy, navigation.footer, navigation.prune, navigation.tabs, toc.follow]
extra_css: [site/site.css]
extra:
  polyfills: [search/worker.js] # written by hooks.py

markdown_extensions:
  - attr_list
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      # The same anchors as in a repository's Markdown viewer.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search:
      separator: '[\s\-,:;=/()\[\]"]+|\.(?!\d)'
  - autorefs:
      link_titles: false
  - mkdocstrings:
      handlers:
        python:
          paths: [../..]
          options:
            docstring_style: null
            extensions: [api.py:Docstrings]
            filters: ["!^_"]
            group_by_category: false
            heading_level: 2
            inherited_members: true
            line_length: 88
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_bases: false
            show_overloads: false
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
