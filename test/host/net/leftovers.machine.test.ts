/** Tests the removal of an earlier daemon's network setup on a machine whose /etc is read-only. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const root = useEmptyDirectory()
const HOSTS = '10.86.0.1 rack-1.shop.muster # old0\n'
const NAMESPACES = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']
const MOUNTS = 'mount -t tmpfs tmpfs /run; mount --bind -o ro "$0" /etc; exec "$@"'

it.each([
  ['a renamed mesh removes its former interface', 'rename', []],
  ['a reset removes the kept shared address, and no other address,', 'reset', ['192.0.2.10']],
])('%s although the hosts file cannot be changed', async (_, scenario, stopped) => {
  const hostsFile = putFile(join(root, 'etc/hosts'), HOSTS)
  const script = [process.execPath, join(import.meta.dirname, 'leftovers.ts'), scenario, root]

  const { stdout } = await execa(
    'unshare',
    [...NAMESPACES, 'sh', '-ec', MOUNTS, join(root, 'etc'), ...script],
    { timeout: 120_000 },
  )

  expect(JSON.parse(stdout)).toEqual({ stopped, addresses: ['192.0.2.1/24'] })
  expect(readFileSync(hostsFile, 'utf8')).toBe(HOSTS)
})
