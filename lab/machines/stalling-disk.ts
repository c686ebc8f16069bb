/** A disk of its own for muster's state and k3s' data, which can stall as an SD card does: every write waits. */
import { statSync } from 'node:fs'
import { execa } from 'execa'
import type { LabHost } from './host.ts'
import { STATE_PATH } from './lab.ts'
import { DISK_PATH } from './lab-machine.ts'

const MOUNTED = '/run/lab/card'
const LOOP_MAJOR = 7

const MOUNT = `set -e
image=${DISK_PATH}/card.img
[ -e $image ] || mke2fs -q -t ext4 -T largefile -E lazy_itable_init,lazy_journal_init $image 16G
mkdir -p ${MOUNTED}
mount -o loop,noinit_itable,nobarrier $image ${MOUNTED}
mkdir -p -m 700 ${MOUNTED}/state ${MOUNTED}/rancher ${STATE_PATH} /var/lib/rancher
mount --bind ${MOUNTED}/state ${STATE_PATH}
mount --bind ${MOUNTED}/rancher /var/lib/rancher`

/** After each power-on, before the daemon. The machine needs a /var/lib of its own. */
export async function mountStallingDisk(host: LabHost): Promise<void> {
  const { exitCode, stderr } = await host.exec(['sh', '-c', MOUNT])
  if (exitCode !== 0) throw new Error(`cannot mount a disk on ${host.name}: ${stderr}`)
}

/** A path of a running machine, as this computer sees it. */
export const pathOn = (host: LabHost, path: string): string =>
  host.place.socket().replace('/run/muster.sock', path)

/** Resolves when the disk writes again. */
export async function stallDisk(host: LabHost, seconds: number): Promise<void> {
  const path = pathOn(host, MOUNTED)
  if (((statSync(path).dev >> 8) & 0xfff) !== LOOP_MAJOR)
    throw new Error(`${host.name} has no disk of its own`)
  // This thaws the disk even if test and machine are killed: nothing could end a process that waits for it.
  const script = `exec 3<"$1" && fsfreeze --freeze /dev/fd/3 && sleep ${seconds}; fsfreeze --unfreeze /dev/fd/3`
  await execa('sh', ['-c', script, 'sh', path], { detached: true })
}
