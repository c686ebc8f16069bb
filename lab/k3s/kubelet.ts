/** The fake's kubelet: claims the node's name with a password, registers the Node, and sends heartbeats. */
import { randomBytes } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { buildInfo, scaled } from '../kubernetes/build-info.ts'
import { call } from '../kubernetes/https-client.ts'
import { goErrorText, log } from '../kubernetes/log.ts'
import { checkLabels, Registration } from '../kubernetes/registration.ts'
import { checkKey, writePrivate } from './authorities.ts'
import { EXTERNAL, HOSTNAME, INTERNAL } from './cloud-provider.ts'
import { Containerd } from './containerd.ts'
import type { K3sNodeSettings } from './settings.ts'

const PASSWORD_FILE = '/etc/rancher/node/password'

/** How the kubelet reaches the supervisor: directly, or through the agent's load balancer. */
export interface SupervisorAccess {
  readonly url: string
  readonly ca: string
  readonly password: string
}

export class K3sKubelet {
  readonly #settings: K3sNodeSettings
  readonly #supervisor: SupervisorAccess
  readonly #containerd: Containerd
  #cert: { readonly crt: string; readonly key: string } | null = null

  constructor(settings: K3sNodeSettings, supervisor: SupervisorAccess) {
    this.#settings = settings
    this.#supervisor = supervisor
    this.#containerd = new Containerd(settings.dataDirectory, settings.pauseImage)
  }

  /** Retries until the server accepts the node, even if the server rejects the node password. */
  async enrol(): Promise<void> {
    checkLabels(this.#settings.labels)
    for (;;) {
      try {
        const agent = join(this.#settings.dataDirectory, 'agent')
        checkKey(join(agent, 'client-kubelet.key'))
        this.#cert = await this.#certificate()
        const { crt, key } = this.#cert
        writePrivate(join(agent, 'server-ca.crt'), this.#supervisor.ca)
        writePrivate(join(agent, 'client-kubelet.crt'), crt)
        writePrivate(join(agent, 'client-kubelet.key'), key)
        return
      } catch (error) {
        log('info', `Waiting to retrieve agent configuration; server is not ready: ${goErrorText(error)}`)
        await sleep(scaled(5_000))
      }
    }
  }

  async register(): Promise<void> {
    await this.#registration().register()
  }

  startHeartbeats(): void {
    this.#registration().startHeartbeats()
  }

  address(): Promise<string | null> {
    return this.#registration().address()
  }

  #registration(): Registration {
    const { name, address, externalAddresses, dataDirectory, nodeArgs } = this.#settings
    const { url, ca } = this.#supervisor
    if (this.#cert === null) throw new Error('the kubelet was not enrolled')
    const labels = ['node.kubernetes.io/instance-type=k3s', ...this.#settings.labels]
    const annotations = {
      [INTERNAL]: address,
      [HOSTNAME]: name,
      'k3s.io/node-args': JSON.stringify(nodeArgs),
      // Without the flag, the Node keeps its previous external address.
      ...(externalAddresses.length > 0 ? { [EXTERNAL]: externalAddresses.join() } : {}),
    }
    return new Registration(
      {
        ...this.#settings,
        labels,
        annotations,
        isInCloud: true,
        run: (image) => this.#containerd.run(image),
        sandboxError: this.#containerd.sandboxError,
        version: buildInfo.version,
        images: join(dataDirectory, 'agent/images'),
        manifests: join(dataDirectory, 'agent/pod-manifests'),
      },
      { url: () => url, ca, cert: this.#cert },
    )
  }

  async #certificate(): Promise<{ crt: string; key: string }> {
    const { url, ca, password } = this.#supervisor
    const reply = await call(`${url}/v1-k3s/client-kubelet.crt`, {
      ca,
      basic: { user: 'node', password },
      headers: {
        'k3s-node-name': this.#settings.name,
        'k3s-node-password': nodePassword(),
        'k3s-node-ip': this.#settings.address,
      },
    })
    if (reply.status === 403) {
      throw new Error(
        `Node password rejected, duplicate hostname or contents of '${PASSWORD_FILE}' may not match server node-passwd entry, try enabling a unique node name with the --with-node-id flag`,
      )
    }
    if (reply.status !== 200) throw new Error(`${url}/v1-k3s/client-kubelet.crt: ${reply.status}`)
    const [crt = '', key = ''] = reply.text.split(/(?=-----BEGIN PRIVATE KEY-----)/)
    return { crt, key }
  }
}

function nodePassword(): string {
  if (!existsSync(PASSWORD_FILE)) {
    mkdirSync(dirname(PASSWORD_FILE), { recursive: true })
    writeFileSync(PASSWORD_FILE, `${randomBytes(16).toString('hex')}\n`, { mode: 0o600 })
  }
  return readFileSync(PASSWORD_FILE, 'utf8').trim()
}
