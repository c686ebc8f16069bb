/**
 * The etcd of a controller (pkg/component/controller/etcd.go). The first controller creates the cluster. Others are
 * added as learners through the join API.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { scaled } from '../kubernetes/build-info.ts'
import { EtcdGatewayClient } from '../kubernetes/etcd-gateway.ts'
import { EtcdProcess } from '../kubernetes/etcd-process.ts'
import { call } from '../kubernetes/https-client.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import { ensureEtcdPki, readPair, writePrivate } from './pki.ts'
import type { NodeConfig, Vars } from './settings.ts'
import type { K0sStages } from './stages.ts'
import type { JoinToken } from './tokens.ts'

/** Uses the same check as k0s. */
export const hasJoined = ({ etcd }: Vars): boolean => existsSync(join(etcd, 'member/snap/db'))

const Joined = z.object({
  initialCluster: z.array(z.string()),
  ca: z.object({ key: z.base64(), cert: z.base64() }),
})

/** The number of join attempts, which matches syncEtcdConfig in k0s. */
const ATTEMPTS = 10

export class ControllerEtcd {
  readonly #vars: Vars
  readonly #config: NodeConfig
  readonly name: string
  #process: EtcdProcess | null = null
  #client: EtcdGatewayClient | null = null
  #isEnding = false

  constructor(vars: Vars, config: NodeConfig, name: string) {
    this.#vars = vars
    this.#config = config
    this.name = config.etcdArguments.name ?? name
  }

  get client(): EtcdGatewayClient {
    if (this.#client === null) throw new Fatal('etcd has not started')
    return this.#client
  }

  async start(token: JoinToken | null, stages: K0sStages): Promise<void> {
    let cluster: readonly string[] | null = null
    if (!hasJoined(this.#vars) && token !== null) {
      cluster = await this.#join(token)
      await stages.pass('member-added')
    }
    await ensureEtcdPki(this.#vars, this.#config)
    const { crt } = readPair(join(this.#vars.etcdPki, 'ca'))
    this.#client = localEtcd(this.#vars, crt)
    this.#run(cluster)
  }

  /** Waits until the member is promoted, because a learner cannot answer the k0s readiness check. */
  async untilReady(): Promise<void> {
    const deadline = performance.now() + scaled(5 * 60_000)
    for (;;) {
      try {
        await this.client.get('/registry/health')
        return
      } catch (error) {
        if (performance.now() > deadline)
          throw new Fatal(`failed to start node components: etcd: ${goErrorText(error)}`)
      }
      await sleep(scaled(1_000))
    }
  }

  async end(): Promise<void> {
    this.#isEnding = true
    this.#client?.close()
    await this.#process?.end()
  }

  async #join({ server, ca, token }: JoinToken): Promise<readonly string[]> {
    log('info', `Synchronizing etcd config with existing cluster via ${server}`)
    const peerAddress = `https://${this.#config.peerAddress}:2380`
    const body = JSON.stringify({ node: this.name, peerAddress })
    for (let attempt = 1; ; attempt++) {
      try {
        const reply = await call(`${server}/v1beta1/etcd/members`, {
          method: 'POST',
          ca,
          headers: { authorization: `Bearer ${token}` },
          body,
        })
        if (reply.status !== 200) throw new Error(reply.text)
        const { initialCluster, ca: authority } = Joined.parse(JSON.parse(reply.text))
        const path = join(this.#vars.etcdPki, 'ca')
        if (!existsSync(`${path}.crt`)) {
          writePrivate(`${path}.key`, Buffer.from(authority.key, 'base64').toString('utf8'))
          writePrivate(`${path}.crt`, Buffer.from(authority.cert, 'base64').toString('utf8'))
        }
        return initialCluster
      } catch (error) {
        if (attempt === ATTEMPTS)
          throw new Fatal(
            `failed to sync etcd config: failed to synchronize etcd config with existing cluster via ${server}: ${goErrorText(error)}`,
          )
        await sleep(scaled(Math.min(1_000 * 2 ** (attempt - 1), 60_000)))
      }
    }
  }

  #run(cluster: readonly string[] | null): void {
    const { etcd, etcdPki } = this.#vars
    const peerUrl = `https://${this.#config.peerAddress}:2380`
    const args: Readonly<Record<string, string>> = {
      'data-dir': etcd,
      'listen-client-urls': 'https://127.0.0.1:2379',
      'advertise-client-urls': 'https://127.0.0.1:2379',
      'client-cert-auth': 'true',
      'listen-peer-urls': peerUrl,
      'initial-advertise-peer-urls': peerUrl,
      'trusted-ca-file': join(etcdPki, 'ca.crt'),
      'cert-file': join(etcdPki, 'server.crt'),
      'key-file': join(etcdPki, 'server.key'),
      'peer-trusted-ca-file': join(etcdPki, 'ca.crt'),
      'peer-cert-file': join(etcdPki, 'peer.crt'),
      'peer-key-file': join(etcdPki, 'peer.key'),
      'peer-client-cert-auth': 'true',
      name: this.name,
      'initial-cluster': cluster === null ? `${this.name}=${peerUrl}` : cluster.join(','),
      'initial-cluster-state': cluster === null ? 'new' : 'existing',
      ...this.#config.etcdArguments,
    }
    // k0s' supervisor restarts etcd whenever it exits.
    const again = (): void => {
      if (this.#isEnding) return
      log('warning', 'Failed to wait for process: etcd has ended')
      setTimeout(() => this.#isEnding || this.#run(null), scaled(5_000))
    }
    this.#process = new EtcdProcess(
      Object.entries(args).map(([key, value]) => `--${key}=${value}`),
      again,
      again,
    )
  }
}

export function localEtcd({ pki }: Vars, ca: string): EtcdGatewayClient {
  return new EtcdGatewayClient(['https://127.0.0.1:2379'], ca, readPair(join(pki, 'apiserver-etcd-client')))
}
