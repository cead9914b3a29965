# The site of the manual. `make docs` builds it with Zensical, which reads this format.
site_name: Remuda
docs_dir: target/manual
site_dir: target/site
use_directory_urls: false

theme:
  font: false
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: lucide/sun, name: Switch to dark }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: lucide/moon, name: Switch to light }

extra_css: [site.css]

# Flags and variables stay whole words.
plugins:
  - search: { separator: '[\s,:!=\[\]()\\"`/$]+|(?<!\w)-+|\.(?!\d)' }

markdown_extensions:
  - pymdownx.highlight: { pygments_lang_class: true }
  - pymdownx.superfences
  - tables
  - toc: { permalink: true }

nav:
  - Start:
      - README.md
      - start/install.md
      - start/tutorial.md
      - start/python.md
      - start/coming-from.md
      - start/cheat-sheet.md
  - Guides:
      - guides/run.md
      - guides/local-cluster.md
      - guides/jobs.md
      - guides/samples.md
      - guides/flows.md
      - guides/second-runs.md
      - guides/outputs.md
      - guides/files.md
      - guides/resources.md
      - guides/memory.md
      - guides/checkpoints.md
      - guides/images.md
      - guides/remote-data.md
      - guides/secrets.md
      - guides/dashboard.md
      - guides/coordination.md
      - guides/scripting.md
      - guides/http.md
      - guides/rust.md
      - guides/debugging.md
      - guides/troubleshooting.md
      - Python:
          - guides/python/calls.md
          - guides/python/state.md
          - guides/python/stages.md
          - guides/python/models.md
          - guides/python/data.md
          - guides/python/libraries.md
          - guides/python/machines.md
  - Operate:
      - operate/ssh.md
      - operate/pools.md
      - operate/kubernetes.md
      - operate/by-hand.md
      - operate/size.md
      - operate/people.md
      - operate/gateway.md
      - operate/nodes.md
      - operate/space.md
      - operate/upgrade.md
      - operate/monitoring.md
      - operate/failures.md
      - operate/machines.md
      - operate/backups.md
  - Concepts:
      - concepts/overview.md
      - concepts/semantics.md
      - concepts/security.md
      - concepts/performance.md
      - concepts/tested.md
      - concepts/glossary.md
  - Reference:
      - reference/commands.md
      - reference/run.md
      - reference/flows.md
      - reference/jobs.md
      - reference/outputs.md
      - reference/reuse.md
      - reference/checkpoints.md
      - reference/options.md
      - reference/variables.md
      - reference/notes.md
      - reference/settings.md
      - reference/defaults.md
      - reference/python.md
      - reference/routes.md
      - reference/json.md
      - reference/protocol.md
  - Internals:
      - internals/architecture.md
      - internals/invariants.md
      - internals/decisions/README.md
      - internals/profiles.md
      - internals/testing.md
      - internals/style.md
