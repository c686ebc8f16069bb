import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { SnapperTool } from '../../../../src/host/os/engines/snapper.ts'
import { systemShell } from '../../../../src/host/os/shell.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { stageOn } from '../slot-engine.ts'
import { by } from './fake.ts'
import { microOsContract } from './microos.ts'
import { SnapperFake } from './snapper-fake.ts'
import { FakeSnapshots } from './snapshots.ts'

microOsContract('a fake transactional-update', async () => new SnapperFake())

describe('on MicroOS, muster', () => {
  let snapshots: FakeSnapshots
  let machine: SnapperFake
  beforeEach(() => {
    snapshots = new FakeSnapshots()
    machine = new SnapperFake(snapshots)
    return () => machine.remove()
  })

  it('lists the snapshots without their used space, which would rescan the btrfs quotas', async () => {
    await (await machine.engine()).status()
    expect(machine.called).toEqual(['snapper --jsonout list --disable-used-space'])
  })

  it('reports the running snapshot even if many newer snapshots exist', async () => {
    for (let i = 0; i < 20; i++) snapshots.add()
    const { slots } = await (await machine.engine()).status()
    expect(slots).toHaveLength(16)
    expect(slots.map(({ slot }) => slot)).toEqual(expect.arrayContaining(['1', '21']))
  })

  it('refuses a container image before the rollout step if podman is missing', async () => {
    machine.files.delete('podman')
    await expect((await machine.engine()).prefetch?.(machine.target('v2'))).rejects.toThrow(/needs podman/)
  })

  it('refuses a container image before the rollout step if transactional-update is older than 5.0', async () => {
    machine.version = '4.8.3'
    const prefetch = (await machine.engine()).prefetch?.(machine.target('v2'))
    await expect(prefetch).rejects.toThrow(/4\.8\.3 cannot install a container image/)
  })

  it('leaves a new signing key to `dup`, but refuses `up`, which would skip the repository', async () => {
    machine.hasNewKey = true
    await expect(stageOn(machine, by('up', 'v2'))).rejects.toMatchObject({
      hint: expect.stringContaining('signing key'),
    })
    expect(await stageOn(machine, by('dup', 'v2'))).toBe('staged')
  })

  it('does not take “nothing to update” in the log of an earlier run as proof', async () => {
    machine.files.set('/var/log/transactional-update.log', 'zypper: nothing to update\n')
    await machine.failPluginOnClose()
    await expect(stageOn(machine, by('dup', 'v2'))).rejects.toThrow(/kept no new snapshot/)
  })
})

describe('the fingerprint of the zypper repositories', () => {
  const repository = (alias: string, url = `https://mirror.invalid/${alias}`): string =>
    `<repo alias="${alias}"><url>${url}</url></repo>`

  async function originWith(repositories: string, exitCode = 0): Promise<unknown> {
    const root = testDirectory()
    putFile(join(root, 'var/cache/zypp/raw/oss/repodata/repomd.xml'), 'index')
    putFile(join(root, 'bin/zypper'), `#!/bin/sh\necho '${repositories}'; exit ${exitCode}\n`, 0o755)
    const tool = await SnapperTool.start(
      systemShell({ env: { PATH: join(root, 'bin') }, markerDirectory: root, root }),
    )
    return await tool.origin(by('dup', 'v2'))
  }

  it('is known if each remote repository has a cached index', async () => {
    expect(await originWith(repository('oss') + repository('dvd', 'dvd:/'))).toEqual({
      repositories: expect.any(String),
      contentFingerprint: expect.any(String),
    })
  })

  it.each([
    ['zypper fails', repository('oss'), 7],
    ['one repository has no cached index', repository('oss') + repository('update'), 0],
    ['all repositories are local', repository('oss', 'dir:/srv/oss'), 0],
  ])('is unknown if %s', async (_, repositories, exitCode) => {
    expect(await originWith(repositories, exitCode)).toBeNull()
  })
})
