/** Makes pods from images that the nodes already have. */

import type { LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'
import { type Admin, callAs } from './administrator.ts'

const NAMESPACE = '/api/v1/namespaces/default'

export interface PodsOptions {
  readonly server: LabHost
  readonly admin: Admin
  readonly kubectl: readonly string[]
  readonly timeoutMs: number
}

export class Pods {
  readonly #of: PodsOptions

  constructor(of: PodsOptions) {
    this.#of = of
  }

  run(name: string, app: string, node: string, container: object): Promise<unknown> {
    return this.#make('pods', {
      metadata: { name, labels: { app } },
      spec: {
        nodeName: node,
        automountServiceAccountToken: false,
        terminationGracePeriodSeconds: 0,
        tolerations: [{ operator: 'Exists' }],
        containers: [{ name: 'it', imagePullPolicy: 'Never', ...container }],
      },
    })
  }

  /** Creates a Service with this cluster IP for the pods that are labelled `app=name`. */
  serve(name: string, address: string, port: number, protocol: 'TCP' | 'UDP'): Promise<unknown> {
    return this.#make('services', {
      metadata: { name },
      spec: { clusterIP: address, selector: { app: name }, ports: [{ port, protocol }] },
    })
  }

  /** Returns the pod's IP address, or undefined if it is not running. */
  async addressOf(name: string): Promise<string | undefined> {
    const { server, admin } = this.#of
    const { text } = await callAs(server, admin, 'GET', `${NAMESPACE}/pods/${name}`)
    const { status } = JSON.parse(text)
    return status?.phase === 'Running' ? status.podIP : undefined
  }

  exec(name: string, ...command: string[]) {
    const { server, kubectl, timeoutMs } = this.#of
    return server.exec([...kubectl, 'exec', name, '--', ...command], { timeoutMs })
  }

  logs(name: string) {
    const { server, kubectl, timeoutMs } = this.#of
    return server.exec([...kubectl, 'logs', name], { timeoutMs })
  }

  waitFor<T>(what: string, poll: () => Promise<T>) {
    const { server, timeoutMs } = this.#of
    const describe = () => server.log().split('\n').slice(-25).join('\n')
    return until(what, poll, { timeoutMs, everyMs: 500, describe })
  }

  /** Creates the object with retries, because a new namespace briefly rejects pods. */
  #make(kind: string, body: object): Promise<unknown> {
    return this.waitFor(`it takes ${JSON.stringify(body)}`, async () => {
      const { server, admin } = this.#of
      const { status, text } = await callAs(server, admin, 'POST', `${NAMESPACE}/${kind}`, body)
      if (status !== 201 && status !== 409) throw new Error(text)
      return true
    })
  }
}
