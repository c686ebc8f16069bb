/** Uncordons the Nodes after a shutdown. Every server does this, including a server that missed the shutdown. */

import { hasKubernetes } from '../../core/status/status.ts'
import { SHUTDOWN_ANNOTATION } from '../../host/distribution/kubernetes/nodes/drain.ts'
import { nodesCordonedByShutdown, startApps } from './apps.ts'
import { mayStartApps } from './core/return.ts'
import type { ShutdownMachine } from './machine.ts'
import { isServing, otherMembers } from './shutdown-sequence.ts'

export class RestartAfterShutdown {
  readonly #machine: ShutdownMachine
  /** This server's uptime when it first saw Nodes that are still cordoned from a cluster shutdown. */
  #cordonedSince: number | null = null

  constructor(machine: ShutdownMachine) {
    this.#machine = machine
  }

  get areAppsStopped(): boolean {
    return this.#cordonedSince !== null
  }

  /**
   * Whether all reachable servers confirm that they are not shutting down. The check is needed because this machine may
   * have rebooted while the cluster shutdown was still in progress.
   */
  async isShutdownOver(signal: AbortSignal): Promise<boolean> {
    const servers = otherMembers(this.#machine).filter(({ role, alive }) => role === 'server' && alive)
    const reports = await Promise.all(servers.map(({ id }) => this.#machine.call(id, null, signal)))
    return reports.every((report) => report?.stage === null)
  }

  /**
   * Uncordons the Nodes once the apps may start again.
   * @param signal is aborted if a new shutdown begins
   */
  async startAppsIfDue(signal: AbortSignal): Promise<void> {
    const { status, members, withApi, uptime, log } = this.#machine
    if (!hasKubernetes(status()) || !isServing(status())) {
      this.#cordonedSince = null
      return
    }

    await withApi(async (api) => {
      const cordonedNodes = await nodesCordonedByShutdown(api)
      this.#cordonedSince = cordonedNodes.length === 0 ? null : (this.#cordonedSince ?? uptime().now)
      if (this.#cordonedSince === null) return

      const awaitedMachines = cordonedNodes.flatMap(({ name, annotations }) =>
        annotations[SHUTDOWN_ANNOTATION] === 'on' ? name : [],
      )
      if (!mayStartApps(awaitedMachines, { nodes: members() }, uptime().now - this.#cordonedSince)) return
      if (!(await this.isShutdownOver(signal)) || signal.aborted) return

      await startApps(api, cordonedNodes)
      this.#cordonedSince = null
      log('info', 'shutdown.apps-started', { nodes: cordonedNodes.length })
    })
  }
}
