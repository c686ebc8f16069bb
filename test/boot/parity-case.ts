/** The commands with which the parity tests use a machine and describe its system. Each command is one line. */
import { rootCertificates } from 'node:tls'
import { stringify } from 'yaml'

/** With `ca_certs`, cloud-init rebuilds the bundle of trusted certificates at each boot. */
export const CLOUD_CONFIG = `#cloud-config\n${stringify({
  groups: ['shop'],
  users: [{ name: 'anna', groups: 'shop' }],
  ca_certs: { trusted: rootCertificates.slice(0, 1) },
})}`

const APP_FILES = '/var/lib/rancher/k3s/storage/orders /srv/host-path /home/host-path'

/** Writes files as the administrator, as a service, and as a pod that has the administrator's ID in v1. */
export const USE = [
  `runuser -u anna -- sh -c 'echo private >~/notes; echo shared >~/rota; chgrp shop ~/rota'`,
  'runuser -u vnstat -- touch /var/lib/vnstat/counters',
  `install -d -o 1001 -g 1001 ${APP_FILES}`,
].join(' && ')

export const USE_V1 = [
  USE,
  'runuser -u kiosk -- touch /home/kiosk/session',
  'runuser -u privoxy -- touch /var/log/privoxy/requests',
].join(' && ')

const HAS_ITS_FILES = [
  `runuser -u anna -- touch /home/anna/notes`,
  'runuser -u vnstat -- touch /var/lib/vnstat/counters',
  '[ $(stat -c %G /home/anna/rota) = shop ]',
  `[ "$(stat -c %u:%g ${APP_FILES} | uniq)" = 1001:1001 ]`,
  '! grep . /run/muster-cloud-config/faults',
]

export const CHECK_V1 = [
  ...HAS_ITS_FILES,
  'runuser -u kiosk -- touch /home/kiosk/session',
  'runuser -u privoxy -- touch /var/log/privoxy/requests',
  'echo works',
].join(' && ')

export const CHECK_V2 = [
  ...HAS_ITS_FILES,
  'nginx -qt',
  'openssl verify /etc/company-v2.pem >/dev/null',
  // No account of v2 owns the files of a removed account.
  '! find /home/kiosk /var/log/privoxy ! -nouser ! -user root 2>/dev/null | grep .',
].join(' && ')

/** The paths in which two machines may differ. docs/dockerfile.md gives the same list. */
export const OWN_DATA: Readonly<Record<string, readonly string[]>> = {
  'machine ID, host name and keys': [
    '*/machine-id',
    '*/etc/hostname',
    '/etc/hosts',
    '/etc/ssh/ssh_host_*',
    '/etc/iscsi/initiatorname.iscsi',
    '/var/lib/systemd/random-seed',
  ],
  'logs and caches': ['/var/log/journal/*', '/var/cache/*/*', '/var/tmp/systemd-private-*'],
  'state of muster, cloud-init and your services': [
    '/usr/local/.state',
    '/usr/local/muster',
    '/usr/local/lib/tmpfiles.d/muster-rollback.conf',
    '/var/lib/cloud/*',
    '/var/lib/vnstat/vnstat.db*',
  ],
  'files of removed accounts and services': ['/home/kiosk', '/var/log/privoxy'],
}

const skipped = Object.values(OWN_DATA)
  .flat()
  .map((path) => `-path '${path}' -prune -o`)
/** The other directories are the read-only image. */
const FIND = `find /etc /home /opt /root /srv /usr/local /var ${skipped.join(' ')}`

/** Prints paths, owners, modes, link targets, contents, accounts, enabled units and trusted certificates. */
export const DESCRIBE = [
  `${FIND} -printf '%p %u:%g %M %l\\n'`,
  `${FIND} -type f ! -path '/var/log/*' ! -path '/etc/shadow*' -exec md5sum {} +`,
  // The third field is the day on which the account was created.
  'cut -d : -f 1,2,4- /etc/shadow',
  'cat /etc/passwd /etc/group',
  'systemctl --root=/ list-unit-files --state=enabled',
  'openssl crl2pkcs7 -nocrl -certfile /etc/ssl/certs/ca-certificates.crt | openssl pkcs7 -print_certs -noout',
].join(' && ')

/** Returns the lines that only one of two descriptions has. */
export function differences(upgraded: string, installed: string): string[] {
  const only = (label: string, one: string, other: string): string[] =>
    [...new Set(one.split('\n')).difference(new Set(other.split('\n')))].map((line) => `${label}: ${line}`)
  return [...only('upgraded', upgraded, installed), ...only('installed', installed, upgraded)]
}
