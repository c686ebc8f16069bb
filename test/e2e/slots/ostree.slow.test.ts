/** Tests the real ostree on a sysroot directory, without booting it. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { OstreeTool } from '../../../src/host/os/engines/ostree.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import { useSharedDirectory } from '../../directories.ts'

const directory = useSharedDirectory()
const sysroot = join(directory, 'sysroot')
const options = [`--sysroot=${sysroot}`]
afterAll(() => {
  // ostree sets the immutable attribute on deployments, which would prevent the removal of the directory.
  execFileSync('sh', ['-c', `chattr -R -i '${sysroot}/ostree/deploy' 2>/dev/null; exit 0`])
})

const ostree = (...args: string[]): string =>
  execFileSync('ostree', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] }).trim()

/** Commits a minimal OS tree with a kernel, and returns the commit's checksum. */
function commit(version: string): string {
  const tree = join(directory, `tree-${version}`)
  const modules = join(tree, 'usr/lib/modules/6.1.0')
  mkdirSync(modules, { recursive: true })
  for (const at of ['usr/etc', 'usr/bin', 'boot', 'var', 'sysroot', 'proc', 'sys', 'dev', 'run', 'tmp']) {
    mkdirSync(join(tree, at), { recursive: true })
  }
  writeFileSync(join(tree, 'usr/etc/os-release'), `NAME=test\nID=test\nVERSION_ID=${version}\n`)
  writeFileSync(join(modules, 'vmlinuz'), `kernel of ${version}`)
  writeFileSync(join(modules, 'initramfs.img'), `initrd of ${version}`)
  const repository = `--repo=${join(sysroot, 'ostree/repo')}`
  const metadata = `--add-metadata-string=version=${version}`
  return ostree('commit', repository, '--branch=test', metadata, `--tree=dir=${tree}`)
}

let v1: string
let v2: string
beforeAll(() => {
  mkdirSync(sysroot)
  ostree('admin', 'init-fs', sysroot)
  ostree('admin', 'os-init', ...options, 'test')
  v1 = commit('1')
  ostree('admin', 'deploy', ...options, '--os=test', v1)
  v2 = commit('2')
})

it('muster stages an OS deployment with the real ostree, selects it for the next boot, and can roll it back', async () => {
  const shell = systemShell({ env: process.env, markerDirectory: join(directory, 'notes'), root: sysroot })
  const tool = new OstreeTool(shell, options, ['--os=test'])
  const armed = { attempt: 1, digest: v2, slot: v2, from: v1 }
  expect(await tool.observe()).toEqual({
    booted: null,
    next: { slot: v1, once: false },
    slots: [{ slot: v1, digest: v1, version: '1', state: 'unknown' }],
  })
  const target = { digest: v2, version: '2', path: null, size: null, ref: v2 }
  expect(await tool.stage(target)).toBe(v2)
  expect((await tool.observe()).slots.map(({ slot, version }) => [slot, version])).toEqual([
    [v1, '1'],
    [v2, '2'],
  ])
  expect(await tool.rootOf(v2)).toBe(join(sysroot, `ostree/deploy/test/deploy/${v2}.0`))
  expect(await tool.rootOf('f'.repeat(64))).toBeNull()
  await tool.arm(armed)
  expect((await tool.observe()).next.slot).toBe(v2)
  await tool.rollback(armed)
  expect((await tool.observe()).next.slot).toBe(v1)
  // Stage from a remote repository, both by branch name and by a specific commit, as a rollout does.
  const remote = join(directory, 'remote')
  ostree(`--repo=${remote}`, 'init', '--mode=archive')
  ostree(`--repo=${remote}`, 'pull-local', join(sysroot, 'ostree/repo'), 'test')
  const repository = `--repo=${join(sysroot, 'ostree/repo')}`
  ostree('remote', 'add', repository, '--no-gpg-verify', 'origin', `file://${remote}`)
  expect(await tool.stage({ ...target, ref: 'origin:test' })).toBe(v2)
  ostree(`--repo=${remote}`, 'commit', '--branch=test', `--tree=ref=${v2}`)
  expect(await tool.stage({ ...target, ref: `origin:test@${v2}` })).toBe(v2)
  expect(await tool.stage({ ...target, ref: 'origin:test' })).not.toBe(v2)
  await expect(tool.stage({ ...target, ref: 'none' })).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_ADAPTER',
  })
})
