/**
 * QEMU machines that are fast enough to be k3s servers, on an isolated LAN with DHCP. They use KVM if the host has it,
 * and slowed clocks otherwise. Their disks outlive the rack, so a later rack in the same directory boots them again.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { InstallLan } from './install-lan.ts'
import { type Hardware, QemuMachine } from './qemu.ts'
import { SlowTime } from './slow-time.ts'

/** Some virtual machines have /dev/kvm although their CPU cannot run guests. */
const HAS_KVM = existsSync('/dev/kvm') && /\b(vmx|svm)\b/.test(readFileSync('/proc/cpuinfo', 'utf8'))
/** The number of real seconds in one second of the machines. */
export const SLOWDOWN: number = HAS_KVM ? 1 : Number(process.env.RACK_SLOWDOWN ?? 8)
if (!(SLOWDOWN >= 1)) throw new Error('RACK_SLOWDOWN must be a number of at least 1')

export class ServerRack implements AsyncDisposable {
  readonly #directory: string
  readonly #lan: InstallLan
  readonly #count: number
  readonly #machines: QemuMachine[] = []
  readonly #time = new SlowTime(SLOWDOWN)

  private constructor(directory: string, lan: InstallLan, count: number) {
    this.#directory = directory
    this.#lan = lan
    this.#count = count
  }

  static async of(directory: string, count: number): Promise<ServerRack> {
    return new ServerRack(directory, await InstallLan.of(directory, count), count)
  }

  /** Starts all machines. A machine without a disk gets an overlay on the raw `image`, which must then stay unchanged. */
  async powerOn(image: string): Promise<void> {
    for (let number = 1; number <= this.#count; number++) {
      const disk = join(this.#directory, `disk-${number}.qcow2`)
      if (!existsSync(disk))
        await execa('qemu-img', ['create', '-q', '-f', 'qcow2', '-F', 'raw', '-b', image, disk, '32G'])
      const machine = QemuMachine.withDisk(this.#directory, disk, this.#hardwareOf(number))
      this.#machines.push(machine)
      await machine.powerOn()
    }
  }

  #hardwareOf(number: number): Hardware {
    const devices = ['-device', 'virtio-rng-pci', ...this.#lan.nicArguments(number)]
    const common = { memoryMiB: 3_072, diskGiB: null, networkOf: this.#lan.pid, devices }
    if (HAS_KVM) return { ...common, usesKvm: true }
    return { ...common, time: this.#time, hasBasicCpu: true, rebootsCold: true }
  }

  /** The IP addresses that the DHCP server has leased to the machines. */
  get addresses(): readonly string[] {
    return readFileSync(join(this.#directory, 'leases'), 'utf8').match(/\b192\.0\.2\.\d+/g) ?? []
  }

  /** Wraps a command line to run on the machines' LAN. */
  onLan(argv: readonly string[]): readonly [string, ...string[]] {
    return ['nsenter', '--target', String(this.#lan.pid), '--net', '--', ...argv]
  }

  /** Wraps a command line to run at the speed of the machines' clocks, so that it does not time out early. */
  inMachineTime(argv: readonly string[]): readonly string[] {
    return HAS_KVM ? argv : this.#time.inside(argv)
  }

  /** The end of each machine's console. */
  get screens(): string {
    return this.#machines.map((machine) => machine.console.slice(-3_000)).join('\n\n')
  }

  /** Cuts the power, and saves each machine's console beside its disk. */
  async [Symbol.asyncDispose](): Promise<void> {
    for (const [index, machine] of this.#machines.entries()) {
      writeFileSync(join(this.#directory, `console-${index + 1}.txt`), machine.console)
      await machine[Symbol.asyncDispose]()
    }
    await this.#lan[Symbol.asyncDispose]()
  }
}
