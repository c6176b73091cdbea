# Only provides what .ci/run needs. Add checks to .ci/stages.txt, so that developers can run them too.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - name: Free disk space
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /opt/hostedtoolcache/CodeQL

      - uses: actions/checkout@v5
        with:
          # The upgrade tests build released versions from their commits.
          fetch-depth: 0
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/bin/micromamba
          init-shell: none

      # Debian's toolchains are too old.
      - name: Install the toolchains
        run: |
          micromamba create -q -y -p /opt/toolchains --override-channels -c conda-forge \
            "python=$(cat .python-version)" gcc=16 gxx=16 openjdk=25 maven=3.10 go-nocgo=1.27 nodejs=26

      # The tests install Debian's packages, and use loop devices, namespaces and cgroups. The volume keeps their data
      # off overlayfs.
      - name: Run .ci/run as root on Debian
        run: |
          docker run --rm --init --privileged --cgroupns=host --env CI \
            --volume /dev:/dev --volume /tmp --tmpfs /run:exec \
            --volume "$RUNNER_TEMP/bin/micromamba:/usr/local/bin/micromamba:ro" \
            --volume /opt/toolchains:/opt/toolchains \
            --volume "$PWD:/ottla" --workdir /ottla \
            rust:1.100-bookworm bash -ec '
              export PATH=/opt/toolchains/bin:$PATH
              git config --global --add safe.directory /ottla
              rustup component add clippy rustfmt
              apt-get update -qq
              apt-get install -y -qq --no-install-recommends iproute2
              exec .ci/run
            '
