/** Lab machines with k0s, which run the distribution without the rest of muster. */
import { copyFileSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { installK0s } from '../../lab/k0s/install.ts'
import { ADMINS, rawAs } from '../../lab/kubernetes/administrator.ts'
import type { ExecResult, LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { DISK_PATH, signal } from '../../lab/machines/lab-machine.ts'
import { until } from '../../lab/machines/until.ts'
import { defaultKubernetesSettings } from '../../src/core/kubernetes/settings.ts'
import { readTextOrNull } from '../../src/host/base/files/read.ts'
import { DistributionNode, type ManagedProgram } from '../k3s/distribution-node.ts'
import { etcdMembers, type ListedMember, TIMEOUT_MS } from '../k3s/machines.ts'
import { agentArguments, testedK0s } from './tested-program.ts'

export const VERSION = 'v1.36.1+k0s.0'
const K0S = `${DISK_PATH}/bin/k0s`
const DATA = '/var/lib/k0s'

const managedK0s = (sharedDir: string): ManagedProgram => ({
  kind: 'k0s',
  dataDirectory: DATA,
  binary: K0S,
  sharedDir,
  settings() {
    const plain = defaultKubernetesSettings()
    return {
      ...plain,
      server: { ...plain.server, args: [...testedK0s.serverArguments] },
      agent: { ...plain.agent, args: [...agentArguments] },
    }
  },
})

export type K0sNode = DistributionNode<K0sMachine>

/** Creates running machines with k0s installed, but does not start a daemon. */
export async function createMachines(
  name: string,
  count: number,
): Promise<{ readonly lab: Lab; readonly all: readonly K0sNode[] }> {
  const lab = await createLab({
    name,
    hosts: count,
    config: '',
    program: { argv: ['/bin/false'], bundle: null },
    ownDirectories: ['/etc', '/var/lib', '/var/log'],
  })
  const machines = lab.hosts.map((host) => new K0sMachine(lab, host))
  await Promise.all(machines.map((machine) => machine.install()))
  const program = managedK0s(join(lab.directory, 'shelf'))
  return { lab, all: machines.map((machine) => new DistributionNode(machine, program)) }
}

const Items = z.object({ items: z.array(z.object({ metadata: z.object({ name: z.string() }) })) })

export class K0sMachine {
  readonly host: LabHost
  readonly #lab: Lab

  constructor(lab: Lab, host: LabHost) {
    this.#lab = lab
    this.host = host
  }

  async install(): Promise<void> {
    const path = join(this.#directory, 'disk/bin/k0s')
    mkdirSync(join(path, '..'), { recursive: true })
    if (testedK0s.binary === null) await installK0s(path, { version: VERSION })
    else copyFileSync(testedK0s.binary, path)
    await this.#bringImages()
  }

  /** Runs a k0s command, and waits for it to exit. */
  run(...args: string[]): Promise<ExecResult> {
    return this.host.exec([K0S, ...args], { timeoutMs: TIMEOUT_MS })
  }

  /** Reads a file in the machine's directory on the host. Returns an empty string if the file is missing. */
  read(path: string): string {
    return readTextOrNull(join(this.#directory, path)) ?? ''
  }

  pids(): Promise<number[]> {
    return this.host.processes('k0s')
  }

  async kill(): Promise<void> {
    for (const pid of await this.pids()) signal(pid, 'SIGKILL')
    const isGone = async () => (await this.pids()).length === 0
    await until(`${this.host.name}: k0s has exited`, isGone, { timeoutMs: TIMEOUT_MS })
  }

  /** Deletes the data of k0s and muster, but keeps the k0s binary. */
  async wipe(): Promise<void> {
    await this.host.exec(['sh', '-c', `rm -rf ${DATA} /etc/k0s ${DISK_PATH}/muster`])
    await this.#bringImages()
  }

  async #bringImages(): Promise<void> {
    if (testedK0s.images === null) return
    const script = `mkdir -p ${DATA}/images && cp ${testedK0s.images} ${DATA}/images/`
    const { exitCode, stderr } = await this.host.exec(['sh', '-c', script])
    if (exitCode !== 0) throw new Error(stderr)
  }

  /** Injects failures into the fake k0s. See lab/kubernetes/stages.ts. */
  async injectFailures(orders: object): Promise<void> {
    const script = `mkdir -p ${DATA} && rm -f ${DATA}/fake.done && cat > ${DATA}/fake.json`
    await this.host.exec(['sh', '-c', script], { input: JSON.stringify(orders) })
  }

  /** Returns the response body, or null if the API server rejects the request or does not answer. */
  raw(path: string): Promise<string | null> {
    return rawAs(this.host, ADMINS.k0s, path)
  }

  async names(path: string): Promise<string[]> {
    const text = await this.raw(path)
    return text === null ? [] : Items.parse(JSON.parse(text)).items.map(({ metadata }) => metadata.name)
  }

  /** Lists the etcd members. This fails on a learner. */
  members(): Promise<ListedMember[]> {
    return etcdMembers(this.host, `${DATA}/pki/etcd/ca.crt`, `${DATA}/pki/apiserver-etcd-client`)
  }

  async voters(): Promise<string[]> {
    const members = await this.members()
    return members.flatMap(({ name, isLearner }) => (isLearner ? [] : [name])).sort()
  }

  get #directory(): string {
    return join(this.#lab.directory, `host-${this.host.index}`)
  }
}
