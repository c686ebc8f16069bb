/** Gives a machine of the lab what Longhorn expects of open-iscsi and systemd. It lasts for one boot. */
import { join } from 'node:path'
import type { LabHost } from '../machines/host.ts'

/** Longhorn enters the namespaces of the process that is called iscsid. All machines share /dev. */
const SCRIPT = `mkdir -p /run/iscsi /dev/longhorn
mount -t tmpfs tmpfs /dev/longhorn
mount -t tmpfs tmpfs /usr/local/bin
cp "$1" /usr/local/bin/iscsiadm
cp /usr/bin/sleep /run/iscsid
setsid /run/iscsid infinity >/dev/null 2>&1 &
mount --make-rshared /`

export async function supplyInitiator(host: LabHost): Promise<void> {
  const { exitCode, stderr } = await host.exec([
    'sh',
    '-ec',
    SCRIPT,
    'sh',
    join(import.meta.dirname, 'iscsiadm'),
  ])
  if (exitCode !== 0) throw new Error(`${host.name} has no iSCSI: ${stderr}`)
}
