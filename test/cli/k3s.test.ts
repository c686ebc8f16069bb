import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { CLUSTER } from '../../sim/engine/defaults.ts'
import type { ClusterSettings } from '../../src/core/base/settings.ts'
import { defaultKubernetesSettings, type KubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { refusedAnswer } from '../../src/core/plan/commands.ts'
import type { StatusRollout } from '../../src/core/status/status.ts'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import { putFile } from '../directories.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { type CommandResult, run } from './run.ts'

const lab = useDaemon()
const settings: ClusterSettings = {
  ...CLUSTER,
  maxNodes: 1_000,
  distribution: 'k3s',
  k3s: defaultKubernetesSettings(),
}

async function muster(...words: readonly string[]): Promise<CommandResult> {
  lab().daemon.planSettings ??= { index: 4, settings }
  await lab().start()
  try {
    return await run([...words, '--socket', lab().socket])
  } finally {
    await lab().stop()
  }
}

const file = (name: string, text: string, mode = 0o755): string =>
  putFile(join(lab().directory, name), text, mode)
const program = (version: string): string => `#!/bin/sh\necho "k3s version ${version} (0123abcd)"\n`

describe('the Kubernetes upgrade command (`muster k3s upgrade` or `muster k0s upgrade`)', () => {
  it('passes a local k3s binary to the daemon, and requests a rollout of that binary’s version', async () => {
    const path = file('k3s', program('v1.36.3+k3s1'))
    const { code, stderr } = await muster('k3s', 'upgrade', path, '--yes')
    expect([code, stderr]).toEqual([0, expect.stringContaining('muster rollout status --watch')])
    expect(lab().daemon.receivedFiles).toEqual([path])
    const artefacts = [
      { arch: hostArchitecture(), url: null, sha256: expect.stringMatching(/^[0-9a-f]{64}$/) },
    ]
    expect(lab().daemon.orders[0]?.command).toEqual({
      verb: 'config',
      settings: { k3s: { ...defaultKubernetesSettings(), version: 'v1.36.3+k3s1', artefacts } },
      acceptDowntime: false,
    })
  })

  it('mentions `muster rollout rollback` for a patch-version upgrade, but not for a minor-version upgrade', async () => {
    const k3s = { ...defaultKubernetesSettings(), version: 'v1.36.1+k3s1' }
    const back = '`muster rollout rollback --settings` undoes it'
    lab().daemon.planSettings = { index: 4, settings: { ...settings, k3s } }
    const patch = await muster('k3s', 'upgrade', file('k3s', program('v1.36.3+k3s1')), '--yes')
    expect([patch.code, patch.stderr]).toEqual([0, expect.stringContaining(back)])
    lab().daemon.planSettings = { index: 4, settings: { ...settings, k3s } }
    const minor = await muster('k3s', 'upgrade', file('k3s', program('v1.37.0+k3s1')), '--yes')
    expect([minor.code, minor.stderr]).toEqual([0, expect.stringContaining('muster rollout status --watch')])
    expect(minor.stderr).not.toContain(back)
  })

  it('does not mention `muster rollout rollback` for a minor-version upgrade if the cluster settings name no current k3s version', async () => {
    const status = readyStatus()
    const distribution = { ...status.distribution, kind: 'k3s', version: 'v1.35.4+k3s1' }
    lab().daemon.status = () => ({ ...status, distribution })
    const { code, stderr } = await muster('k3s', 'upgrade', file('k3s', program('v1.36.3+k3s1')), '--yes')
    expect([code, stderr]).toEqual([0, expect.stringContaining('muster rollout status --watch')])
    expect(stderr).not.toContain('undoes it')
  })

  it('changes nothing if the machines already run the requested version', async () => {
    const version = 'v1.36.3+k3s1'
    const status = readyStatus()
    lab().daemon.status = () => ({
      ...status,
      nodes: status.nodes.map((node) => ({ ...node, distributionVersion: version })),
      distribution: { ...status.distribution, kind: 'k3s', version },
    })
    for (const word of [version, file('k3s', program(version))]) {
      const { code, stdout } = await muster('k3s', 'upgrade', word, '--yes')
      expect([code, stdout]).toEqual([0, expect.stringContaining(`the machines run k3s ${version} already`)])
    }
    lab().daemon.planSettings = {
      index: 4,
      settings: { ...settings, k3s: { ...defaultKubernetesSettings(), version } },
    }
    const { stdout } = await muster('k3s', 'upgrade', file('k3s', program(version)), '--yes')
    expect(stdout).toContain(`the machines run k3s ${version} already: nothing to change`)
    const changes = lab().daemon.orders.filter(({ command }) => !('dryRun' in command))
    expect([changes, lab().daemon.receivedFiles]).toEqual([[], []])
  })

  describe('in a cluster whose settings specify no version', () => {
    const version = 'v1.36.3+k3s1'
    function runOnLastMachine(other: string | undefined): void {
      const status = readyStatus()
      const nodes = status.nodes.map((node) => ({
        ...node,
        distributionVersion: node === status.nodes.at(-1) ? other : version,
      }))
      lab().daemon.current = {
        ...status,
        nodes,
        distribution: { ...status.distribution, kind: 'k3s', version },
      }
    }

    it.each(['v1.35.8+k3s1', undefined])(
      'rolls out this machine’s version if another member’s version is %s',
      async (other) => {
        runOnLastMachine(other)
        expect((await muster('k3s', 'upgrade', version, '--yes')).code).toBe(0)
        expect(lab().daemon.orders[0]?.command).toMatchObject({ settings: { k3s: { version } } })
      },
    )

    it('changes nothing if every member runs the requested version', async () => {
      runOnLastMachine(version)
      const { stdout } = await muster('k3s', 'upgrade', version, '--yes')
      expect(stdout).toContain(`the machines run k3s ${version} already: nothing to change`)
    })
  })

  describe('while the rollout of the same version is halted', () => {
    const version = 'v1.36.3+k3s1'
    const FILES = [{ arch: 'amd64', url: null, sha256: 'ab'.repeat(32) }] as const

    function halt(artefacts: KubernetesSettings['artefacts'], distributionVersion = 'v1.35.8+k3s1'): void {
      const rollout: StatusRollout = {
        ...{ kind: 'distribution', state: 'halted', number: 1, reason: 'pi has no binary' },
        ...{ target: version, isBack: false, nodes: [] },
      }
      const status = readyStatus()
      const nodes = status.nodes.map((node) => ({ ...node, distributionVersion }))
      lab().daemon.current = { ...status, nodes, rollout }
      const k3s = { ...defaultKubernetesSettings(), version, artefacts }
      lab().daemon.planSettings = { index: 4, settings: { ...settings, k3s } }
    }

    it('exits with 1, and gives the reason for the halt', async () => {
      halt([])
      const { code, stderr } = await muster('k3s', 'upgrade', version, '--yes')
      expect([code, stderr]).toEqual([1, expect.stringContaining('is halted: pi has no binary')])
    })

    it('also exits with 1 if the rollout is only paused', async () => {
      halt([])
      const { current } = lab().daemon
      lab().daemon.current = {
        ...current,
        rollout: current.rollout && { ...current.rollout, state: 'paused' },
      }
      const { code, stderr } = await muster('k3s', 'upgrade', version, '--yes')
      expect([code, stderr]).toEqual([1, expect.stringContaining('is paused')])
    })

    it('keeps the files if all machines run that version, and another setting caused the halt', async () => {
      halt([...FILES], version)
      const { code } = await muster('k3s', 'upgrade', version, '--yes')
      expect([code, lab().daemon.orders]).toEqual([1, []])
    })

    it('switches from the files to the official release', async () => {
      halt([...FILES])
      expect((await muster('k3s', 'upgrade', version, '--yes')).code).toBe(0)
      expect(lab().daemon.orders[0]?.command).toMatchObject({ settings: { k3s: { version, artefacts: [] } } })
    })
  })

  it.each([
    ['v1.37.1', 'v1.37.1+k3s1'],
    ['1.37.1+k3s1', 'v1.37.1+k3s1'],
    ['v1.37.1-k3s1', 'v1.37.1+k3s1'],
    ['stable', 'v1.36.3+k3s1'],
  ])('exits with 2 and shows a full release name if given %s', async (word, example) => {
    const { code, stderr } = await muster('k3s', 'upgrade', word, '--yes')
    expect([code, stderr]).toEqual([2, expect.stringContaining(`muster k3s upgrade ${example}`)])
  })

  it('prints the path at which the machines store the new k3s binary', async () => {
    const { stderr } = await muster('k3s', 'upgrade', file('k3s', program('v1.36.3+k3s1')), '--yes')
    expect(stderr).toMatch(/\/var\/lib\/muster\/k3s\/bin\/k3s.* \/usr\/local\/bin\/k3s, is left unchanged/)
    expect(lab().daemon.orders[0]?.by.why).toContain('changed: distribution.version to v1.36.3+k3s1')
  })

  it('requires --allow-downgrade for an older patch version, and always refuses an older minor version', async () => {
    const k3s = { ...defaultKubernetesSettings(), version: 'v1.36.4+k3s1' }
    lab().daemon.planSettings = { index: 4, settings: { ...settings, k3s } }
    const back = (version: string, ...flags: string[]) =>
      muster('k3s', 'upgrade', file('k3s', program(version)), '--yes', ...flags)
    expect((await back('v1.36.3+k3s1')).stderr).toContain('add --allow-downgrade')
    expect((await back('v1.35.9+k3s1', '--allow-downgrade')).stderr).toContain('older minor version')
    expect([lab().daemon.orders, lab().daemon.receivedFiles]).toEqual([[], []])
    expect((await back('v1.36.3+k3s1', '--allow-downgrade')).code).toBe(0)
  })

  it('uploads nothing in a dry run', async () => {
    const { stdout } = await muster('k3s', 'upgrade', file('k3s', program('v1.36.3+k3s1')), '--dry-run')
    expect(stdout).toContain('  distribution.version: not set → v1.36.3+k3s1\n')
    expect(lab().daemon.receivedFiles).toEqual([])
  })

  it.each([
    ['the path of a missing file', () => './k3s-gone', 'cannot read the file', 'k3s release binary'],
    [
      'an HTML error page instead of a binary',
      () => file('page', '<html>403 Forbidden</html>'),
      'is not a program',
      'k3s release binary',
    ],
    [
      'a binary that is not k3s',
      () => file('kubectl', '#!/bin/sh\necho kubectl v1\n'),
      'does not report a k3s version',
      'kubectl v1',
    ],
    [
      'a file that is not executable',
      () => file('k3s', program('v1.36.3+k3s1'), 0o644),
      'is not executable',
      'chmod +x',
    ],
  ])('exits with 2 if the user supplies %s', async (_, word, message, hint) => {
    const { code, stderr } = await muster('k3s', 'upgrade', word(), '--yes')
    expect([code, stderr]).toEqual([2, expect.stringContaining(message)])
    expect(stderr).toContain(hint)
    expect(lab().daemon.orders).toEqual([])
  })

  it('requires a binary for every architecture in the cluster', async () => {
    const other = hostArchitecture() === 'arm64' ? 'amd64' : 'arm64'
    const artefacts = [{ arch: other, url: null, sha256: 'ab'.repeat(32) }] as const
    const k3s = { ...defaultKubernetesSettings(), version: 'v1.35.1+k3s1', artefacts: [...artefacts] }
    lab().daemon.planSettings = { index: 4, settings: { ...settings, k3s } }
    const { stderr } = await muster('k3s', 'upgrade', file('k3s', program('v1.36.3+k3s1')), '--yes')
    expect(stderr).toContain(`the cluster has machines with ${other}`)
  })

  it('accepts a k3s version number instead of a file, and says that the machines will download the official release', async () => {
    const { code, stderr } = await muster('k3s', 'upgrade', 'v1.36.3+k3s1', '--yes')
    expect([code, stderr]).toEqual([0, expect.stringContaining('from the official release')])
    expect(lab().daemon.orders[0]?.command).toMatchObject({
      settings: { k3s: { version: 'v1.36.3+k3s1', artefacts: [] } },
    })
  })

  it('exits with 2 and asks for a binary if given only a k0s version number', async () => {
    lab().daemon.planSettings = { index: 4, settings: { ...settings, distribution: 'k0s' } }
    const { code, stderr } = await muster('k0s', 'upgrade', 'v1.36.3+k0s.0', '--yes')
    expect([code, stderr]).toEqual([2, expect.stringContaining('muster k0s upgrade ./k0s')])
    expect(lab().daemon.orders).toEqual([])
  })

  it('suggests `muster k3s upgrade` if the user runs `muster k0s upgrade` on a k3s cluster', async () => {
    expect((await muster('k0s', 'upgrade', './k0s', '--yes')).stderr).toContain('`muster k3s upgrade`')
  })
})

describe('muster rollout rollback', () => {
  const rollout = (kind: StatusRollout['kind'], state: StatusRollout['state']): StatusRollout => ({
    ...{ kind, state, number: 2, reason: null, target: null, isBack: false, nodes: [] },
  })
  const before = { ...defaultKubernetesSettings(), version: 'v1.36.3+k3s1' }

  it.each(['halted', 'done'] as const)(
    'restores the previous k3s settings if the last settings rollout has the state "%s"',
    async (state) => {
      lab().daemon.current = { ...readyStatus(), rollout: rollout('distribution', state) }
      lab().daemon.planSettings = { index: 4, settings, before }
      const { code } = await muster('rollout', 'rollback', '--yes', '--accept-downtime')
      expect([code, lab().daemon.orders[0]?.command]).toEqual([
        0,
        { verb: 'config', settings: { k3s: before }, acceptDowntime: true, allowDowngrade: true },
      ])
    },
  )

  it('restores settings that have an older k3s version without requiring --allow-downgrade', async () => {
    const k3s = { ...before, version: 'v1.36.4+k3s1' }
    lab().daemon.planSettings = { index: 4, settings: { ...settings, k3s }, before }
    const order = lab().daemon.order.bind(lab().daemon)
    lab().daemon.order = async (command, by) =>
      'allowDowngrade' in command ? order(command, by) : refusedAnswer('it is older', 'add --allow-downgrade')
    const { code, stderr } = await muster('rollout', 'rollback', '--settings', '--yes')
    expect([code, stderr]).toEqual([0, '`muster rollout status --watch` shows the progress.\n'])
    expect(lab().daemon.orders).toMatchObject([
      { command: { settings: { k3s: before }, allowDowngrade: true } },
    ])
  })

  it('exits with 1 and suggests trying another server if the connected server does not have the previous settings', async () => {
    lab().daemon.current = { ...readyStatus(), rollout: rollout('distribution', 'done') }
    const { code, stderr } = await muster('rollout', 'rollback', '--yes')
    expect([code, stderr]).toEqual([1, expect.stringContaining('run the command on another server')])
  })

  it('reverts the OS image by default after an OS upgrade, but reverts the k3s settings if given --settings', async () => {
    lab().daemon.current = { ...readyStatus(), rollout: rollout('os', 'halted') }
    lab().daemon.planSettings = { index: 4, settings, before }
    await muster('rollout', 'rollback')
    await muster('rollout', 'rollback', '--settings', '--yes')
    expect(lab().daemon.orders.map(({ command }) => command.verb)).toEqual(['rollout', 'config'])
  })
})
