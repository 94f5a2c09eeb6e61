# The linters that come from conda-forge. `scripts/ci/setup.sh lint` installs them into bin/_linters.
channels: [conda-forge]
dependencies:
  - mypy=2.3.0
  - ruff=0.16.9
  - shellcheck=0.11.0
