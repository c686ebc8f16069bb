/**
 * Creates namespaces that run arm64 programs through qemu-user-static. The host stays unchanged, because the package is
 * only unpacked, and each user namespace can have its own binfmt_misc since Linux 6.7.
 */
import { globSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { until } from '../machines/until.ts'

const BINFMT = '/proc/sys/fs/binfmt_misc'

export interface Arm64Programs extends AsyncDisposable {
  /** The command prefix that enters these namespaces. */
  readonly inside: readonly [string, ...string[]]
}

export async function startArm64Programs(directory: string): Promise<Arm64Programs> {
  await execa('apt-get', ['download', 'qemu-user-static'], { cwd: directory })
  const [deb = ''] = globSync(join(directory, 'qemu-user-static_*.deb'))
  const unpacked = join(directory, 'qemu-user-static')
  await execa('dpkg-deb', ['--extract', deb, unpacked])
  const rule = readFileSync(join(unpacked, 'usr/lib/binfmt.d/qemu-aarch64.conf'), 'utf8')
    .trim()
    .replace(':/usr/', `:${unpacked}/usr/`)

  const holder = execa('unshare', ['--user', '--mount', 'sleep', 'infinity'], { reject: false })
  const own = readlinkSync('/proc/self/ns/user')
  await until('the namespaces', () => readlinkSync(`/proc/${holder.pid}/ns/user`) !== own)
  // Map the whole ID range, because the files in Debian's packages have many different owners.
  for (const map of ['uid_map', 'gid_map']) writeFileSync(`/proc/${holder.pid}/${map}`, '0 0 65536')
  await until('their mounts', () => readFileSync(`/proc/${holder.pid}/comm`, 'utf8') === 'sleep\n')
  const enter = ['--target', String(holder.pid), '--user', '--mount', '--']
  const register = `mount -t binfmt_misc binfmt ${BINFMT} && cat >${BINFMT}/register`
  await execa('nsenter', [...enter, 'sh', '-c', register], { input: rule })
  return {
    inside: ['nsenter', ...enter],
    [Symbol.asyncDispose]: async () => {
      holder.kill()
      await holder
    },
  }
}
