/**
 * The fake's kubelet (pkg/component/worker). It gets a certificate with a bootstrap token, registers its
 * Node and sends heartbeats. A worker whose server is gone uses another, as with k0s' node-local load
 * balancing.
 */
import { existsSync, mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parse, stringify } from 'yaml'
import * as z from 'zod'
import { scaled } from '../kubernetes/build-info.ts'
import { call } from '../kubernetes/https-client.ts'
import { goErrorText, log } from '../kubernetes/log.ts'
import { KubeError, SECRETS } from '../kubernetes/objects.ts'
import type { CertKeyPair } from '../kubernetes/pki.ts'
import { checkLabels, Registration } from '../kubernetes/registration.ts'
import { writeSynced } from '../kubernetes/synced-file.ts'
import type { K0sControllerState } from './cluster-state.ts'
import { readPair, writePrivate } from './pki.ts'
import { BOOTSTRAP, KUBERNETES } from './servers.ts'
import type { K0sNodeSettings, Vars } from './settings.ts'
import { type JoinToken, randomSecret } from './tokens.ts'

const Config = z.object({
  clusters: z.tuple([
    z.object({ cluster: z.object({ server: z.string(), 'certificate-authority-data': z.base64() }) }),
  ]),
})
const Endpoints = z.object({
  subsets: z.array(z.object({ addresses: z.array(z.object({ ip: z.string() })) })),
})

export class K0sKubelet {
  readonly #vars: Vars
  readonly #node: K0sNodeSettings
  readonly #isController: boolean
  /** The URLs of the API servers. The kubelet uses the first URL. */
  #servers: readonly string[] = []

  /** @param isController whether the kubelet uses only the local API server */
  constructor(vars: Vars, node: K0sNodeSettings, isController: boolean) {
    this.#vars = vars
    this.#node = node
    this.#isController = isController
  }

  /** @param bootstrap returns a join token, and is called only if the kubelet has no kubeconfig yet */
  async run(bootstrap: () => Promise<JoinToken>): Promise<void> {
    checkLabels(this.#node.labels)
    if (!existsSync(this.#vars.kubeletConfig)) await this.#enrol(bootstrap)
    const { cluster } = Config.parse(parse(readFileSync(this.#vars.kubeletConfig, 'utf8'))).clusters[0]
    const ca = Buffer.from(cluster['certificate-authority-data'], 'base64').toString('utf8')
    const pem = readFileSync(this.#certificate, 'utf8')
    const cert: CertKeyPair = { crt: pem, key: pem }
    this.#servers = this.#isController ? ['https://127.0.0.1:6443'] : [...this.#remembered(), cluster.server]
    const reach = {
      url: () => this.#servers[0] ?? cluster.server,
      ca,
      cert,
      onUnreachable: () => {
        this.#servers = [...this.#servers.slice(1), ...this.#servers.slice(0, 1)]
      },
    }
    const registration = new Registration(
      {
        ...this.#node,
        externalAddresses: [],
        labels: this.#isController
          ? [...this.#node.labels, 'node-role.kubernetes.io/control-plane=true']
          : this.#node.labels,
        annotations: {},
        isInCloud: false,
        version: KUBERNETES,
        images: join(this.#vars.data, 'images'),
        manifests: join(this.#vars.data, 'manifests-of-nobody'),
      },
      reach,
    )
    await registration.register()
    registration.startHeartbeats()
    if (!this.#isController) this.#follow(reach.url, ca, cert)
  }

  /** Creates a token for a controller's own kubelet. */
  async ownToken({ objects, vars }: K0sControllerState): Promise<JoinToken> {
    const { token, secret } = randomSecret('worker')
    await objects.create(SECRETS, 'kube-system', secret).catch((error: unknown) => {
      if (!(error instanceof KubeError)) throw error
    })
    return { server: 'https://localhost:6443', ca: readPair(join(vars.pki, 'ca')).crt, token }
  }

  get #certificate(): string {
    return join(this.#vars.kubelet, 'pki/kubelet-client-current.pem')
  }

  get #file(): string {
    return join(this.#vars.data, 'nllb.json')
  }

  async #enrol(bootstrap: () => Promise<JoinToken>): Promise<void> {
    for (;;) {
      const { server, ca, token } = await bootstrap()
      try {
        const reply = await call(`${server}${BOOTSTRAP}`, {
          method: 'POST',
          ca,
          headers: { authorization: `Bearer ${token}` },
          body: JSON.stringify({ node: this.#node.name }),
        })
        if (reply.status !== 200) throw new Error(reply.status === 401 ? 'Unauthorized' : reply.text)
        writePrivate(this.#certificate, reply.text)
        const cluster = { server, 'certificate-authority-data': Buffer.from(ca).toString('base64') }
        const path = this.#certificate
        const config = {
          apiVersion: 'v1',
          kind: 'Config',
          clusters: [{ name: 'default-cluster', cluster }],
          users: [{ name: 'default-auth', user: { 'client-certificate': path, 'client-key': path } }],
        }
        writePrivate(this.#vars.kubeletConfig, stringify(config))
        log('info', 'Successfully bootstrapped client configuration')
        return
      } catch (error) {
        log(
          'error',
          `Failed to bootstrap client configuration, retrying after backoff: ${goErrorText(error)}`,
        )
      }
      await sleep(scaled(2_000))
    }
  }

  #remembered(): readonly string[] {
    return existsSync(this.#file)
      ? z.array(z.string()).parse(JSON.parse(readFileSync(this.#file, 'utf8')))
      : []
  }

  /** Keeps `#servers` up to date. */
  #follow(url: () => string, ca: string, cert: CertKeyPair): void {
    const round = (): void => {
      call(`${url()}/api/v1/namespaces/default/endpoints/kubernetes`, { ca, cert })
        .then(({ text }) => {
          const { subsets } = Endpoints.parse(JSON.parse(text))
          const all = subsets.flatMap(({ addresses }) => addresses.map(({ ip }) => `https://${ip}:6443`))
          if (all.length === 0) return
          const first = url()
          this.#servers = all.includes(first) ? [first, ...all.filter((each) => each !== first)] : all
          mkdirSync(this.#vars.data, { recursive: true })
          writeSynced(this.#file, JSON.stringify(all))
        })
        .catch((error: unknown) => log('info', `Failed to list the API servers: ${goErrorText(error)}`))
        .finally(() => setTimeout(round, scaled(5_000)))
    }
    round()
  }
}
