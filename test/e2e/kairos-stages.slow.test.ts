/** Uses a real image file. kairos-agent is a fake that records its calls. */
import { copyFileSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { staticBusybox } from '../../lab/machines/busybox.ts'
import { kairosStages } from '../../src/host/os/engines/kairos/stages.ts'
import { systemShell } from '../../src/host/os/shell.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'

const directory = useEmptyDirectory()

const script = (path: string, ...lines: string[]): string =>
  putFile(path, `#!/bin/sh\n${lines.join('\n')}\n`, 0o755)

/** Builds an image that can run only the given agent script. */
async function imageWith(agent: readonly string[]): Promise<string> {
  const root = join(directory, 'root')
  for (const at of ['bin', 'usr/bin', 'dev', 'proc', 'sys']) mkdirSync(join(root, at), { recursive: true })
  copyFileSync(staticBusybox(), join(root, 'bin/sh'))
  if (agent.length > 0) script(join(root, 'usr/bin/kairos-agent'), ...agent)
  const image = join(directory, 'image')
  await execa('mke2fs', ['-q', '-t', 'ext2', '-d', root, image, '6M'])
  return image
}

const inImage = async (image: string, request: string): Promise<string> =>
  (await execa('debugfs', ['-R', request, image])).stdout

async function stages() {
  const bin = join(directory, 'bin')
  mkdirSync(bin)
  script(
    join(bin, 'kairos-agent'),
    `echo "$*" >>${directory}/called`,
    `case $3 in *'"'*) ;; *-*) echo 'failed parsing, error: function not defined' >&2; exit 1 ;; esac`,
    '[ "$1" != config ] || printf -- "- /srv/data/tills\\n- /opt\\n"',
  )
  const env = { ...process.env, PATH: `${bin}:${process.env.PATH}` }
  return await kairosStages(systemShell({ env, markerDirectory: directory }), join(directory, 'point'))
}

it('on Kairos, muster runs the before-upgrade and after-upgrade hooks on the host, and the after-upgrade-chroot hook inside the new OS image', async () => {
  const image = await imageWith(['echo "$*" >/said', '[ -e /proc/self/status ] && echo mounted >>/said'])
  const { runBefore: before, runInside: inside, runAfter: after } = await stages()
  await before()
  await inside(image)
  await after()
  expect(readFileSync(join(directory, 'called'), 'utf8').split('\n')).toEqual([
    'run-stage before-upgrade',
    'config get upgrade."extra-dirs-rootfs"',
    'run-stage after-upgrade',
    '',
  ])
  expect(await inImage(image, 'cat /said')).toBe('run-stage after-upgrade-chroot\nmounted')
  for (const path of ['/srv/data/tills', '/opt'])
    expect(await inImage(image, `stat ${path}`)).toMatch(/Type: directory/)
  // The image must be intact and unmounted.
  await execa('e2fsck', ['-fn', image])
  expect(readFileSync('/proc/self/mounts', 'utf8')).not.toContain(directory)
})

it('staging an OS image on Kairos fails if the after-upgrade-chroot hook exits with an error', async () => {
  const image = await imageWith(['exit 3'])
  await expect((await stages()).runInside(image)).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_ADAPTER' })
  await execa('e2fsck', ['-fn', image])
})
