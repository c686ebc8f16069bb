/** Uses real root file systems, with a script as a fake muster. */

import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { staticBusybox } from '../../../lab/machines/busybox.ts'
import { MAX_FORMAT_LEVEL, OLDEST_RELEASE } from '../../../src/core/base/levels.ts'
import { otherProviderProblem } from '../../../src/host/os/kairos/other-provider.ts'
import { stagedImageError } from '../../../src/host/os/rollout-step/staged-image-check.ts'
import { type Shell, systemShell } from '../../../src/host/os/shell.ts'
import { putFile, useEmptyDirectory } from '../../directories.ts'

const directory = useEmptyDirectory()
let log: string[]
beforeEach(() => {
  log = []
})

const MUSTER = 'usr/bin/muster'
const WANTED = 'etc/systemd/system/multi-user.target.wants/muster.service'

/** Builds a root whose muster runs the script. `isStarted` says whether a service starts muster. */
function rootWith(
  script: string | null,
  isStarted = true,
  version = `{"version": "${OLDEST_RELEASE}", "level": ${MAX_FORMAT_LEVEL}}`,
): string {
  const root = join(directory, 'root')
  rmSync(root, { recursive: true, force: true })
  for (const at of ['bin', 'dev', 'proc', 'sys', 'run', 'etc', 'usr/bin'])
    mkdirSync(join(root, at), { recursive: true })
  copyFileSync(staticBusybox(), join(root, 'bin/sh'))
  for (const name of ['tr', 'cat', 'true', 'sed', 'tail', 'grep', 'env'])
    symlinkSync('sh', join(root, 'bin', name))
  if (script !== null) {
    putFile(
      join(root, MUSTER),
      `#!/bin/sh\n[ "$*" != 'version --json' ] || { echo '${version}'; exit; }\n${script}\n`,
      0o755,
    )
  }
  if (isStarted) {
    mkdirSync(dirname(join(root, WANTED)), { recursive: true })
    symlinkSync('/usr/lib/systemd/system/muster.service', join(root, WANTED))
  }
  return root
}

const put = (root: string, file: string, text: string): string => putFile(join(root, file), text)

/** Returns why the image is rejected, or null. `here` fakes the output of the same inspection on the running OS. */
async function check(
  path: string,
  { tool = null as string | null, here = '', level = 15 } = {},
): Promise<string | null> {
  const real = systemShell({ env: process.env, markerDirectory: directory })
  const shell: Shell = {
    ...real,
    run: (program, args, options) =>
      program === 'sh'
        ? Promise.resolve({ exitCode: 0, stdout: here, stderr: '' })
        : real.run(program, args, options),
  }
  const found = await stagedImageError(
    { stagedRoot: async () => ({ path, tool }) },
    {
      shell,
      level,
      mountPoint: join(directory, 'point'),
      log: (_, __, { message }) => void log.push(String(message)),
    },
  )
  expect(readFileSync('/proc/self/mounts', 'utf8')).not.toContain(directory)
  return found?.message ?? null
}

it('the pre-upgrade inspection accepts an OS image whose muster binary runs, whether the image is a directory or an ext4 file, and does not modify the image', async () => {
  const root = rootWith('[ "$*" = version ] && cat /proc/self/status >/written')
  expect(await check(root)).toBeNull()
  const image = join(directory, 'image')
  execFileSync('mke2fs', ['-q', '-t', 'ext4', '-d', root, image, '12M'])
  const before = readFileSync(image)
  expect(await check(image)).toBeNull()
  expect(log).toEqual([])
  expect(readFileSync(image).equals(before)).toBe(true)
})

it.each<[string, string | null, boolean, RegExp]>([
  ['has no muster', null, true, /does not contain muster: install muster under \/usr/],
  ['does not start muster', 'true', false, /nothing in it starts muster: run `systemctl enable muster`/],
  [
    'has a muster that exits with an error',
    'echo "no GLIBC_2.38" >&2; exit 1',
    true,
    /does not start: .*\(no GLIBC_2.38\)/,
  ],
])('an OS image that %s is rejected with a hint', async (_, script, isStarted, why) => {
  expect(await check(rootWith(script, isStarted))).toMatch(why)
})

it('an OS image is rejected if muster is installed in /opt and cannot run in the image', async () => {
  const root = rootWith(null)
  putFile(join(root, 'opt/bin/muster'), '#!/bin/sh\nexit 1\n', 0o755)
  expect(await check(root)).toMatch(/its muster does not start/)
})

it('an OS image is rejected if its muster is older than the previous release, or too old for the cluster’s format level', async () => {
  const printing = (version: string, level?: number): string =>
    rootWith('true', true, JSON.stringify({ version, level }))
  expect(await check(printing('0.2.0'))).toMatch(/too old for .* level 19/)
  expect(await check(printing('0.8.0', 18), { level: 18 })).toMatch(/too old for .* level 19/)
  expect(await check(printing('0.9.0', 19), { level: 19 })).toMatch(/too old for .* release 0.10.0 or later/)
  expect(await check(printing('0.10.0', 19), { level: 18 })).toBeNull()
  expect(await check(printing('0.10.0', 19), { level: 20 })).toMatch(/too old for .* level 20/)
})

describe('the pre-upgrade inspection of an OS image', () => {
  const before = 'ExecStart=/usr/local/bin/muster up\n'

  it('rejects a systemd unit that starts muster from a nonexistent path, unless a drop-in corrects the path', async () => {
    const root = rootWith('true')
    put(root, 'usr/lib/systemd/system/muster.service', `[Service]\n${before}`)
    expect(await check(root)).toMatch(/starts \/usr\/local\/bin\/muster, which does not exist there/)
    put(
      root,
      'etc/systemd/system/muster.service.d/own.conf',
      `[Service]\nExecStart=\nExecStart=/${MUSTER} up\n`,
    )
    expect(await check(root)).toBeNull()
  })

  it('rejects an OpenRC script that starts muster from a nonexistent path, unless MUSTER_COMMAND corrects the path', async () => {
    const root = rootWith('true', false)
    put(root, 'etc/runlevels/default/muster', '')
    put(root, 'etc/init.d/muster', `command="\${MUSTER_COMMAND:-/usr/local/bin/muster}"\n`)
    expect(await check(root)).toMatch(/starts \/usr\/local\/bin\/muster, which does not exist there/)
    put(root, 'etc/conf.d/muster', `MUSTER_COMMAND=/${MUSTER}\n`)
    expect(await check(root)).toBeNull()
  })

  it('accepts the systemd unit and the OpenRC script that muster ships', async () => {
    const root = rootWith('true')
    put(root, 'usr/lib/systemd/system/muster.service', readFileSync('config/muster.service', 'utf8'))
    symlinkSync('/bin/env', join(root, 'usr/bin/env'))
    expect(await check(root)).toBeNull()
    rmSync(join(root, WANTED))
    put(root, 'etc/runlevels/default/muster', '')
    put(root, 'etc/init.d/muster', readFileSync('config/muster.initd', 'utf8'))
    expect(await check(root)).toBeNull()
  })
})

/** Returns a script that prints this error as `muster config check --json` would. */
const finds = (fault: Readonly<Record<string, string>>): string =>
  `[ "$1" = version ] || { echo '${JSON.stringify({ faults: [fault] }, null, 2)}'; exit 2; }`

it('an OS image is rejected before an upgrade if its muster release does not support a key in the machine’s configuration', async () => {
  const why = await check(
    rootWith(finds({ key: 'muster.remote', kind: 'unknown-key', message: 'unknown key', hint: 'x' })),
  )
  expect(why).toMatch(/older, and exits because it does not know `muster.remote`/)
  expect(await check(rootWith(finds({ key: 'muster.ca', message: 'is not there', hint: 'x' })))).toBeNull()
})

it('a Kairos OS image is rejected if Kairos’ own Kubernetes provider would also act on muster’s configuration', async () => {
  const fault = {
    kind: 'other-provider',
    key: 'p2p',
    ...otherProviderProblem('system/providers/agent-provider-kairos'),
  }
  expect(await check(rootWith(finds(fault)))).toMatch(/agent-provider-kairos.*use a \*core\* image/)
  expect(
    await check(rootWith(finds(fault)), { here: `config ${JSON.stringify({ faults: [fault] })}\n` }),
  ).toBeNull()
})

it('an OS image is rejected if it lacks the OS update tool that muster needs to mark its trial boot as successful', async () => {
  const root = rootWith('true')
  expect(await check(root, { tool: 'rpm-ostree' })).toMatch(/it has no rpm-ostree/)
  expect(await check(root, { tool: 'cat' })).toBeNull()
})

it('the pre-upgrade inspection of an OS image ignores a failed check if the same check also fails on the running OS', async () => {
  const root = rootWith('exit 1', false)
  expect(await check(root, { here: 'idle\n' })).toMatch(/does not start/)
  expect(await check(root, { here: 'idle\nends\n' })).toBeNull()
})

it('the pre-upgrade inspection logs a message and accepts an OS image if the image file contains no mountable file system', async () => {
  const path = putFile(join(directory, 'packed'), 'no file system')
  expect(await check(path)).toBeNull()
  expect(log).toHaveLength(1)
})
