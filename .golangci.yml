# golangci-lint's standard set, on what came after the version that the check began
# with: `make lint`.
version: "2"
issues:
  new-from-rev: 928f6b0
  max-issues-per-linter: 0
  max-same-issues: 0
linters:
  settings:
    govet:
      # `make vet` runs it. Under -trimpath it looks for the sources of whichever checkout filled the build cache.
      disable: [cgocall]
