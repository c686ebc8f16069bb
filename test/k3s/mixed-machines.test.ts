/** A server without a configured k3s version, joined by machines with other k3s binaries. The tests run in order. */
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { installK3s } from '../../lab/k3s/install.ts'
import { isReady } from '../../lab/machines/view.ts'
import { type Cluster, statusOf, untilView } from '../e2e/cluster.ts'
import { createK3sCluster, PROGRAM, settings } from './clusters.ts'
import { FIRST_VERSION, TIMEOUT_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'

const OLDER = 'v1.32.11+k3s3'
const NEWER = 'v1.35.8+k3s1'

describeNeeds(['fake'], 'in a cluster whose machines have different k3s binaries,', () => {
  let cluster: Cluster
  const muster = (...args: string[]) => cluster.host(1).muster(args)

  async function start(index: number, version: string): Promise<void> {
    await installK3s(join(cluster.lab.directory, `shared/k3s-${index}`), { version })
    const upArguments = cluster.upWith(`host-${index}`, {
      settings: settings({ bin: `${PROGRAM}-${index}` }),
    })
    await cluster.host(index).startDaemon({ upArguments })
  }

  /** Waits until the first machines are ready, and every one of them reports these versions, in order. */
  async function untilVersions(...versions: string[]): Promise<void> {
    const hosts = cluster.lab.hosts.slice(0, versions.length)
    await untilView(
      hosts,
      `the machines run ${versions.join(', ')}`,
      (view) =>
        isReady(view, hosts.length) &&
        [...view.values()].every(
          ({ nodes }) => nodes.map((node) => node.distributionVersion).join() === versions.join(),
        ),
      TIMEOUT_MS,
    )
  }

  beforeAll(async () => {
    cluster = await createK3sCluster({
      name: 'k3s-mixed',
      hosts: 3,
      expect: 1,
      more: { servers: 1, settle: '60s' },
    })
    // The first machine has no peers to wait for.
    await cluster.host(1).startDaemon({ upArguments: cluster.upWith('first', { more: { settle: '0s' } }) })
    await untilVersions(FIRST_VERSION)
  })
  afterAll(() => cluster?.lab.destroy())

  it('an agent whose binary is newer than the server runs the server’s version', async () => {
    await start(2, NEWER)
    await untilVersions(FIRST_VERSION, FIRST_VERSION)
  })

  it('an agent with an older binary runs it, and the status shows each machine’s version', async () => {
    await start(3, OLDER)
    await untilVersions(FIRST_VERSION, FIRST_VERSION, OLDER)
    const { self } = await statusOf(cluster.host(3))
    const { stdout } = await cluster.host(3).muster(['status'])
    expect(stdout.split('\n').find((line) => line.startsWith(`${self.name} `))).toContain(OLDER)
    expect(stdout).toMatch(/datastore +k3s v1\.33\.10/)
    expect(stdout).toContain('[distribution.mixed-versions]')
  })

  it('a role label is refused before any rollout', async () => {
    const label = '--node-label=node-role.kubernetes.io/worker=true'
    const { stderr } = await muster(
      'config',
      'add',
      'distribution.agent.args',
      label,
      '--yes',
      '--accept-downtime',
    )
    expect(stderr).toContain('distribution.rules')
    expect((await statusOf(cluster.host(1))).rollout).toBeNull()
  })

  it('a download for another architecture is refused before any rollout', async () => {
    const other = process.arch === 'x64' ? 'arm64' : 'amd64'
    const download = JSON.stringify({ [other]: { checksum: 'ab'.repeat(32) } })
    const words = ['distribution.version', FIRST_VERSION, 'distribution.download', download]
    const { stderr } = await muster('config', 'set', ...words, '--dry-run', '--accept-downtime')
    expect(stderr).toContain('this change has no k3s binary for')
  })

  it('the command in the status’ hint brings all machines to one version', async () => {
    const { problems } = await statusOf(cluster.host(1))
    const hint = problems.find(({ code }) => code === 'distribution.mixed-versions')?.hint ?? ''
    const words = /`muster (.*?)`/.exec(hint)?.[1]?.split(' ') ?? []
    const { exitCode, stderr } = await muster(...words, '--yes')
    expect(exitCode, stderr).toBe(0)
    await untilVersions(FIRST_VERSION, FIRST_VERSION, FIRST_VERSION)
  })
})
