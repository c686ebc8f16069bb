/** Generates the script that cloud-init runs at first boot to install muster's Debian package. */
import { shellQuoted } from '../../core/base/shell-quoted.ts'

export interface PackageSource {
  readonly url: string
  readonly sha256: string
  /** How long the install script keeps retrying to download and install muster's Debian package. */
  readonly retrySeconds: number
}

/**
 * The install script's path. cloud-init runs the scripts in this directory before `runcmd`, and reports each failure.
 * In `runcmd` itself, only a failure of the last command would be reported.
 */
export const INSTALL_SCRIPT_PATH = '/var/lib/cloud/scripts/per-instance/install-muster'

export const installScript = ({ url, sha256, retrySeconds }: PackageSource): string => `#!/bin/bash
url=${shellQuoted(url)}
sha256=${sha256}
retry_seconds=${retrySeconds}

# A new instance ID runs this script again, which must not undo an update.
[ "$(dpkg-query -Wf '\${db:Status-Status}' muster 2>/dev/null)" != installed ] || exit 0
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
work=$(mktemp -d -p /var/tmp) && chmod 755 "$work" && cd "$work" || exit
trap 'rm -rf "$work"' EXIT

fail() {
  echo "muster: $1" >&2
  # "cloud-init status --long" lists failed scripts by name, without their output.
  local name="muster: \${1//\\// }"
  printf '#!/bin/sh\\nrm "$0"; exit 1\\n' >report
  install report "/var/lib/cloud/instance/scripts/\${name:0:240}"
  exit 1
}
retry() {
  until "$1" 2>errors; do
    local code=$? cause="$1 failed: $(grep -m 1 -E '^(E|curl):' errors || tail -n 1 errors)"
    cat errors >&2
    ((code != 2 && $(uptime) < deadline)) || fail "$cause"
    echo "muster: retrying the $1 in 5 seconds"
    sleep 5
  done
}
uptime() { cut -d . -f 1 /proc/uptime; }
apt_install() {
  apt-get -q update 2>&1
  apt-get -qy -o Dpkg::Options::=--force-confold --no-install-recommends install "$@"
}
download() {
  command -v curl >/dev/null || apt_install curl ca-certificates || return 1
  status=$(curl -fsSLg --connect-timeout 20 --speed-time 60 -w '%{http_code}' -o muster.deb "$url") && return
  # Code 2 ends the retries: the server has refused the URL.
  case $status in 408 | 429) return 1 ;; 4*) return 2 ;; *) return 1 ;; esac
}
installation() { apt_install ./muster.deb iputils-arping restic; }

deadline=$(($(uptime) + retry_seconds))
retry download
found=$(sha256sum muster.deb | cut -c 1-64)
[ "$found" = "$sha256" ] || fail "wrong checksum: expected $sha256, downloaded $found"
wanted="muster for $(dpkg --print-architecture)"
found=$(dpkg-deb -W --showformat '\${Package} for \${Architecture}' muster.deb) || found='no Debian package'
[ "$found" = "$wanted" ] || fail "wrong package: expected $wanted, downloaded $found"
retry installation
`
