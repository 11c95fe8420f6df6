# "goreleaser release --clean" on a tag drafts a release; add --snapshot to build only into dist/.
version: 2
project_name: leat

before:
  hooks:
    - deploy/package/completions.sh
    - deploy/package/notices.sh bin/THIRD_PARTY_NOTICES linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64

builds:
  - main: ./cmd/leat
    env: [CGO_ENABLED=0]
    goos: [linux, darwin, windows]
    goarch: [amd64, arm64]
    flags: [-trimpath]
    ldflags:
      - -s -w
      - -X github.com/leatlog/leat/internal/base/buildinfo.version=v{{ .Version }}
      - -X github.com/leatlog/leat/internal/base/buildinfo.commit={{ .FullCommit }}
    mod_timestamp: "{{ .CommitTimestamp }}"

archives:
  - formats: [tar.gz]
    format_overrides:
      - goos: windows
        formats: [zip]
    files:
      - LICENSE
      - src: bin/THIRD_PARTY_NOTICES
        strip_parent: true
      - README.md
      - CHANGELOG.md
      - src: bin/completions/leat.*
        dst: completions
        strip_parent: true

nfpms:
  - formats: [deb, rpm]
    file_name_template: "{{ .ConventionalFileName }}"
    description: Kafka-compatible streaming log
    homepage: https://github.com/leatlog/leat
    maintainer: The leat authors
    license: Apache-2.0
    section: net
    contents:
      - src: deploy/systemd/leat.service
        dst: /usr/lib/systemd/system/leat.service
      - src: deploy/systemd/sysusers.conf
        dst: /usr/lib/sysusers.d/leat.conf
      - src: deploy/systemd/leat.yaml
        dst: /etc/leat/leat.yaml
        type: config|noreplace
      - src: LICENSE
        dst: /usr/share/doc/leat/copyright
      - src: bin/THIRD_PARTY_NOTICES
        dst: /usr/share/doc/leat/THIRD_PARTY_NOTICES
      - src: bin/completions/leat.bash
        dst: /usr/share/bash-completion/completions/leat
      - src: bin/completions/leat.fish
        dst: /usr/share/fish/vendor_completions.d/leat.fish
      - src: bin/completions/leat.zsh
        dst: /usr/share/zsh/vendor-completions/_leat
        packager: deb
      - src: bin/completions/leat.zsh
        dst: /usr/share/zsh/site-functions/_leat
        packager: rpm
    scripts:
      postinstall: deploy/package/postinstall.sh
      preremove: deploy/package/preremove.sh

checksum:
  name_template: checksums.txt

# The release notes are written from CHANGELOG.md.
changelog:
  disable: true

release:
  github:
    owner: leatlog
    name: leat
  draft: true
