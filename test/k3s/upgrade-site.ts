/** A k3s cluster that boots from slots, for tests that upgrade it to good and defective images. */
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { applyDefect } from '../../lab/slots/defects.ts'
import { type SlotMachines, slotMachines } from '../../lab/slots/slot-machines.ts'
import { makeSystem } from '../../lab/slots/system-image.ts'
import type { StatusDocument, StatusRollout } from '../../src/core/status/status.ts'
import { type Cluster, viewOf } from '../e2e/cluster.ts'

const TIMEOUT_MS = 600_000

export class UpgradeSite {
  readonly hosts: LabHost[] = []
  readonly machines: SlotMachines
  /** The names of the machines that have rebooted since the last upgrade began. */
  readonly rebooted = new Set<string>()
  readonly cluster: Cluster
  /** Whether each boot deletes the serving checks' baseline, as if the previous image had muster 0.3.0. */
  dropsBaseline = false
  #router: LabHost | null = null
  #origin: OriginServer | null = null

  constructor(cluster: Cluster) {
    this.cluster = cluster
    this.machines = slotMachines({
      lab: cluster.lab,
      system: this.#makeImage('v1'),
      installFiles: async (disk, version, host) => {
        if (this.dropsBaseline) rmSync(join(disk, 'state/serving-baseline.json'), { force: true })
        await this.#addDefaultRoute(host)
        await applyDefect(host, version)
      },
      onReboot: ({ name }) => this.rebooted.add(name),
    })
  }

  async start(hosts: readonly LabHost[]): Promise<void> {
    this.hosts.push(...hosts)
    for (const host of hosts) await this.machines.start(host)
    await this.until(
      'all machines are ready',
      ({ nodes }) => nodes.length === this.hosts.length && nodes.every(({ stage }) => stage === 'ready'),
    )
  }

  /** Makes a lab machine the default gateway of all machines, also after their reboots. */
  async useRouter(router: LabHost): Promise<void> {
    this.#router = router
    for (const host of this.hosts) await this.#addDefaultRoute(host)
  }

  async #addDefaultRoute(host: LabHost): Promise<void> {
    if (this.#router !== null)
      await host.exec(['ip', 'route', 'replace', 'default', 'via', this.#router.address])
  }

  async stop(): Promise<void> {
    await this.machines.stop()
    await this.cluster.lab.destroy()
  }

  versions(): (string | null)[] {
    return this.hosts.map((host) => this.machines.running(host))
  }

  async muster(...words: string[]): Promise<string> {
    const view = await viewOf(this.hosts)
    const server =
      this.hosts.find(({ index }) => view.get(index)?.self.role === 'server') ?? this.cluster.host(1)
    return (await succeeded(server.muster(words, { timeoutMs: TIMEOUT_MS }))).stdout
  }

  /** Waits until the status of every machine meets the condition, and returns the result for the first. */
  until<T>(what: string, condition: (status: StatusDocument) => T) {
    const poll = async () => {
      const results = [...(await viewOf(this.hosts)).values()].map(condition)
      return results.length === this.hosts.length && results.every(Boolean) && results[0]
    }
    return until(what, poll, {
      timeoutMs: TIMEOUT_MS,
      everyMs: 1_000,
      describe: () => this.muster('rollout', 'status'),
    })
  }

  /** Publishes an image, starts an upgrade to it, and returns the image argument of `muster upgrade`. */
  async upgrade(version: string, ...flags: string[]): Promise<string> {
    this.#origin ??= await OriginServer.start(this.cluster.lab)
    const image = this.#makeImage(version)
    const { url } = await this.#origin.publish(image.path, `${version}.img`)
    this.rebooted.clear()
    const argument = `${url}@sha256:${image.digest}`
    await this.muster('upgrade', argument, '--named', version, '--yes', ...flags)
    return argument
  }

  /** Waits until the rollout whose target contains `target` is no longer running, and returns the rollout. */
  outcome(target: string): Promise<StatusRollout> {
    return this.until(
      `the rollout of ${target} ends`,
      ({ rollout }) => rollout?.target?.includes(target) === true && rollout.state !== 'running' && rollout,
    )
  }

  /** Waits until every machine has shown this failure for `lastingMs`. Fails if a machine keeps the image. */
  async untilFailing(version: string, failure: RegExp, lastingMs: number): Promise<void> {
    let since = performance.now()
    const { nodes } = await this.until(`${version} fails with ${failure}`, ({ rollout }) => {
      if (rollout?.target !== version) return null
      if (rollout.nodes.some(({ state }) => state === 'done' || state === 'failed')) return rollout
      const isFailing = rollout.nodes.some(({ detail }) => failure.test(detail ?? ''))
      if (!isFailing) since = performance.now()
      return isFailing && performance.now() - since >= lastingMs && rollout
    })
    expect(nodes.filter(({ state }) => state !== 'waiting')).toMatchObject([{ state: 'changing' }])
  }

  /**
   * Expects that one machine tries the image and falls back. The health deadline is shortened only after the failure
   * appears, so that a slow boot cannot cause the fallback.
   */
  async expectFallback(version: string, failure: RegExp, lastingMs: number): Promise<void> {
    await this.untilFailing(version, failure, lastingMs)
    await this.muster('rollout', 'limit', '--health-deadline', '30s', '--yes')
    expect(await this.outcome(version)).toMatchObject({
      state: 'halted',
      reason: expect.stringMatching(failure),
    })
    expect(this.versions()).not.toContain(version)
    expect(this.rebooted.size).toBe(1)
  }

  #makeImage(version: string) {
    const diesOn = version === 'no-boot' ? this.hosts.map(({ name }) => name) : []
    return makeSystem(join(this.cluster.lab.directory, `${version}.img`), { version, diesOn })
  }
}
