/** Machines on one LAN that boot from copies of one disk, and the remote operator who controls them. */
import type { StatusDocument } from '../../src/core/status/status.ts'
import { type Lan, startLan } from './lan.ts'
import { type Hardware, QemuMachine } from './qemu.ts'
import type { RemoteOperator } from './remote-operator.ts'

export interface RackOptions extends Omit<Hardware, 'devices'> {
  readonly machines: number
  /** Local port of a registry for the machines; null for none. */
  readonly registryPort: number | null
}

/** The identities that must survive every boot. */
interface Members {
  readonly cluster: string | null
  readonly nodes: readonly Pick<StatusDocument['nodes'][number], 'id' | 'name' | 'address' | 'role'>[]
}

export class Rack implements AsyncDisposable {
  readonly #lan: Lan
  readonly #machines: readonly QemuMachine[]
  readonly #operator: RemoteOperator
  #hasContext = false

  private constructor(lan: Lan, machines: readonly QemuMachine[], operator: RemoteOperator) {
    this.#lan = lan
    this.#machines = machines
    this.#operator = operator
  }

  /** @param disk a raw disk image, which is only read */
  static async of(
    directory: string,
    disk: string,
    operator: RemoteOperator,
    options: RackOptions,
  ): Promise<Rack> {
    const { machines: count, registryPort, ...hardware } = options
    const lan = await startLan(count, registryPort)
    const machines = await Promise.all(
      Array.from({ length: count }, (_, i) =>
        QemuMachine.on(directory, disk, { ...hardware, devices: lan.nicArguments(i + 1) }),
      ),
    )
    return new Rack(lan, machines, operator)
  }

  /** Starts all machines without waiting for them to boot. */
  async powerOn(): Promise<void> {
    await Promise.all(this.#machines.map((machine) => machine.powerOn()))
  }

  /** Waits until all machines form one ready cluster. */
  async ready(): Promise<StatusDocument> {
    if (!this.#hasContext) await this.#operator.addContext(this.#lan.forwards)
    this.#hasContext = true
    return this.#operator.until(
      'one cluster of all machines',
      ({ nodes }) =>
        nodes.length === this.#machines.length &&
        nodes.every(({ alive, stage }) => alive && stage === 'ready'),
    )
  }

  /** The end of each machine's console. */
  get screens(): string {
    return this.#machines.map((machine) => machine.console.slice(-3_000)).join('\n\n')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const machine of this.#machines) await machine[Symbol.asyncDispose]()
    await this.#lan[Symbol.asyncDispose]()
  }
}

export const membersIn = ({ cluster, nodes }: StatusDocument): Members => ({
  cluster: cluster.id,
  nodes: nodes.map(({ id, name, address, role }) => ({ id, name, address, role })),
})
