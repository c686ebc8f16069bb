/** Uncordons the Nodes after a shutdown. Every server does this, including a server that missed the shutdown. */

import { hasKubernetes } from '../../core/status/status.ts'
import { SHUT_DOWN } from '../../host/distribution/kubernetes/nodes/drain.ts'
import { markedNodes, startApps } from './apps.ts'
import { mayStartApps } from './core/return.ts'
import { isServing, otherMembers } from './going-down.ts'
import type { ShutdownMachine } from './machine.ts'

export class ComingBack {
  readonly #machine: ShutdownMachine
  /** This server's uptime when it first saw Nodes that are still cordoned from a cluster shutdown. */
  #markedSince: number | null = null

  constructor(machine: ShutdownMachine) {
    this.#machine = machine
  }

  get areAppsStopped(): boolean {
    return this.#markedSince !== null
  }

  /**
   * Whether all reachable servers confirm that they are not shutting down. The check is needed because this machine may
   * have rebooted while the cluster shutdown was still in progress.
   */
  async isShutdownOver(ending: AbortSignal): Promise<boolean> {
    const servers = otherMembers(this.#machine).filter(({ role, alive }) => role === 'server' && alive)
    const reports = await Promise.all(servers.map(({ id }) => this.#machine.call(id, null, ending)))
    return reports.every((report) => report?.stage === null)
  }

  /**
   * Uncordons the Nodes once the apps may start again.
   * @param ending is aborted if a new shutdown begins
   */
  async startAppsIfDue(ending: AbortSignal): Promise<void> {
    const { status, members, withApi, uptime, log } = this.#machine
    if (!hasKubernetes(status()) || !isServing(status())) {
      this.#markedSince = null
      return
    }
    await withApi(async (api) => {
      const marked = await markedNodes(api)
      this.#markedSince = marked.length === 0 ? null : (this.#markedSince ?? uptime().now)
      if (this.#markedSince === null) return
      const awaited = marked.flatMap(({ name, annotations }) => (annotations[SHUT_DOWN] === 'on' ? name : []))
      if (!mayStartApps(awaited, { nodes: members() }, uptime().now - this.#markedSince)) return
      if (!(await this.isShutdownOver(ending)) || ending.aborted) return
      await startApps(api, marked)
      this.#markedSince = null
      log('info', 'shutdown.apps-started', { nodes: marked.length })
    })
  }
}
