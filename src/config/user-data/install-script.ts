/**
 * Generates the script that installs muster's Debian package. It makes a first attempt before `runcmd`, so that the
 * user's commands can use muster. muster-install.service retries after those commands, and starts muster.
 */
import { shellQuoted } from '../../core/base/shell-quoted.ts'
import { METADATA_BLOCK_SCRIPT } from './metadata-block.ts'
import { PROXY_SETTINGS_SCRIPT } from './proxy-settings-script.ts'

export interface InstallOptions {
  readonly url: string
  readonly sha256: string
  /** How long cloud-init waits for the installation. With 0, a temporary failure is no error for cloud-init. */
  readonly retrySeconds: number
  /** Whether pods may reach the cloud's metadata service, and so read the user data. */
  readonly allowsMetadata: boolean
}

/** cloud-init runs the scripts in this directory before `runcmd`, and reports each failure. */
export const INSTALL_SCRIPT_PATH = '/var/lib/cloud/scripts/per-instance/install-muster'

/** Omits the script's comments, because clouds limit the size of user data. */
export const installScript = ({
  url,
  sha256,
  retrySeconds,
  allowsMetadata,
}: InstallOptions): string => `#!/bin/bash
url=${shellQuoted(url)}
host=${shellQuoted(new URL(url).hostname)}
sha256=${sha256}
retry_seconds=${retrySeconds}
allow_metadata=${allowsMetadata}
${SCRIPT_BODY.replace(/^ *#.*\n/gm, '')}`

const SCRIPT_BODY = `
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
instance=/var/lib/cloud/instance
copy=/usr/local/sbin/install-muster
work=/var/cache/muster-install
${METADATA_BLOCK_SCRIPT}
# The service outlives a reboot, and commands that disable or remove cloud-init.
schedule() {
  install -D -m 700 "$0" $copy
  schedule_metadata_block
  printf '%s\\n' '[Unit]' 'Description=Install and start muster' '[Service]' "ExecStart=$copy service" \\
    Restart=on-failure RestartSec=30 '[Install]' WantedBy=multi-user.target >/etc/systemd/system/muster-install.service
  systemctl enable --quiet --now --no-block muster-install && touch $instance/muster-scheduled
  sync -f /etc
}
# These files are not shell scripts. Like muster, the script adds the named CAs to those of the system.
read_settings() {
  local setting
  while IFS= read -rd '' setting; do export "$setting"; done < <(perl -e '${PROXY_SETTINGS_SCRIPT}' /etc/environment /etc/default/muster)
  [ -n "$CURL_CA_BUNDLE$SSL_CERT_FILE$NODE_EXTRA_CA_CERTS" ] || return 0
  sed -s '$G' /etc/ssl/certs/ca-certificates.crt "$CURL_CA_BUNDLE" "$SSL_CERT_FILE" "$NODE_EXTRA_CA_CERTS" 2>/dev/null >ca.pem
  export CURL_CA_BUNDLE=ca.pem
}
# Code 2 means that waiting for the network will not help.
fail() { echo "$2" | sed -E 's,//[^/ ]*@,//,g' >cause; exit "$1"; }
error() { grep -m 1 -E '^(E|curl):' errors || tail -n 1 errors; }
apt_install() {
  apt-get -qy -o Dpkg::Options::=--force-confold --no-install-recommends install "$@" 2>errors && return
  cat errors
  fail 1 "installation failed: $(error) $(grep -m 1 'Failed to fetch' update)"
}
# A reboot may have interrupted dpkg.
apt_prepare() { dpkg --force-confold --configure -a; apt-get -q update 2>&1 | tee update; }
# AppArmor's profile for curl allows only the files in home and temporary directories.
fetch() {
  local tmp code
  tmp=$(mktemp -dp /var/tmp 2>errors) || return
  [ ! -e ca.pem ] || cp ca.pem $tmp
  status=$(cd $tmp && curl -fsSLg --connect-timeout 20 --speed-time 60 -w '%{http_code} %{http_connect}' -o muster.deb "$url" 2>errors)
  code=$?
  mv $tmp/* .
  rm -r $tmp
  return $code
}
download() {
  command -v curl >/dev/null || { apt_prepare; apt_install curl ca-certificates; }
  local scheme=\${url%%:*} apt_proxy
  local name=\${scheme}_proxy
  local proxy=\${!name-$all_proxy}
  [[ -v $name || -n $proxy ]] ||
    eval "$(apt-config shell apt_proxy Acquire::http::Proxy apt_proxy Acquire::$scheme::Proxy apt_proxy "Acquire::$scheme::Proxy::$host")"
  [[ $apt_proxy != *://* ]] || { proxy=$apt_proxy; local -x all_proxy=$proxy; }
  fetch && return
  # A cache such as apt-cacher-ng serves only apt's repositories.
  if [[ $apt_proxy = *://* && $status = *403* ]]; then
    echo "muster: apt's proxy refuses the package's URL, so trying without it"
    all_proxy= fetch && return
  fi
  proxy=\${proxy##*@}
  local cause="download failed\${proxy:+ (proxy \${proxy#*://}\${no_proxy:+, unless in no_proxy})}: $(error)"
  case $status in 40[78]* | 429*) fail 1 "$cause" ;; 4*) fail 2 "$cause" ;; *) fail 1 "$cause" ;; esac
}
checksum() { sha256sum muster.deb 2>/dev/null | cut -c 1-64; }
attempt() (
  # A new instance ID runs this script again, which must not undo an update.
  [ "$(dpkg-query -Wf '\${db:Status-Status}' muster 2>/dev/null)" != installed ] || exit 0
  mkdir -p $work && cd $work || exit
  read_settings
  [ "$(checksum)" = $sha256 ] || download
  [ "$(checksum)" = $sha256 ] || fail 2 "wrong checksum: expected $sha256, downloaded $(checksum)"
  wanted="muster for $(dpkg --print-architecture)"
  found=$(dpkg-deb -W --showformat '\${Package} for \${Architecture}' muster.deb) || found='no Debian package'
  [ "$found" = "$wanted" ] || fail 2 "wrong package: expected $wanted, downloaded $found"
  [ -d /sys/module/wireguard ] || modprobe -n wireguard 2>/dev/null || fallback=wireguard-go
  apt_prepare
  # muster comes last, so that an installed muster implies the rest. A half-unpacked muster would block apt.
  dpkg --remove --force-remove-reinstreq muster 2>/dev/null
  apt_install --fix-broken --no-remove iputils-arping restic rsync ca-certificates $fallback
  apt_install ./muster.deb
) 9>&-
uptime() { cut -d . -f 1 /proc/uptime; }

[[ $1 != once || ! -e $instance/muster-scheduled ]] || exit 0
exec 9>/run/muster-install.lock
flock 9
if [ "$1" = service ]; then
  # The user's commands may prepare the machine, or never end. They get five minutes after their last use of apt.
  flock -u 9
  for ((waited = 0; waited < 300; waited++)); do
    [ -n "$(systemctl list-jobs --no-legend cloud-final.service)" ] || break
    ! grep -qsxE 'apt|apt-get|dpkg' /proc/[0-9]*/comm || waited=0
    sleep 1
  done
  pause=2
  until flock 9 && attempt; do
    ((limit = $? == 2 ? 3600 : 30, pause = pause * 2 < limit ? pause * 2 : limit))
    flock -u 9
    echo "muster: $(<$work/cause); retrying in $pause seconds"
    sleep $pause
  done
  rm -rf $work
  systemctl enable --now --no-block muster && sync -f /etc && systemctl disable --no-reload muster-install
  exit
fi

schedule
deadline=$(($(uptime) + retry_seconds))
until attempt; do
  code=$? cause="muster: $(<$work/cause)"
  echo "$cause; retrying, see also journalctl -u muster-install"
  ((code == 2 || retry_seconds > 0)) || exit 0
  if ((code == 2 || $(uptime) >= deadline)); then
    # "cloud-init status --long" lists failed scripts by name, without their output.
    cause=\${cause//\\// }
    printf '#!/bin/sh\\nrm "$0"; exit 1\\n' >$work/report
    [ "$1" = once ] || install $work/report "$instance/scripts/\${cause:0:240}"
    exit 1
  fi
  sleep 5
done
`
