/**
 * Controls the power, console and serial line of a QEMU machine, by default without KVM. Its disk is an overlay on a
 * shared image, so creating a machine is fast. Tests can also resume from a snapshot of a booted machine.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync, statSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { setTimeout } from 'node:timers/promises'
import { execa } from 'execa'
import { until } from '../machines/until.ts'
import { type Board, boardArguments, qemuFor } from './board.ts'
import { type GuestCommand, type GuestMessage, guestMessageSchema } from './serial.ts'
import type { SlowTime } from './slow-time.ts'
import { startTpm } from './tpm.ts'

const MEMORY_MIB = 512
/** A fallback takes three boots of 8 s each on an idle core. A busy host can be tens of times slower. */
const BOOT_MS = 800_000
const SNAPSHOT_NAME = 'booted'

export interface Hardware extends Board {
  readonly memoryMiB: number
  /** Further QEMU arguments. */
  readonly devices: readonly string[]
  /** The disk size, or null to use the size of the image. */
  readonly diskGiB: number | null
  /** The PID whose network namespace QEMU joins. By default, QEMU stays in the current namespace. */
  readonly networkOf?: number
  /** The guest's clock. The default is real time. */
  readonly time?: SlowTime
  readonly usesKvm?: boolean
  /** Whether a reboot restarts QEMU. With the previous boot's translated code in memory, a reboot can take minutes. */
  readonly rebootsCold?: boolean
}
/**
 * QEMU 7.2 takes seconds to clear a page whose code is in its translation cache, which can stall module loading for
 * minutes. Machines that run few programs therefore get a small cache, which is flushed as a whole. A server can fill
 * 500 MiB. With a smaller cache, QEMU translates its code repeatedly, and the cluster keeps losing its leader.
 */
const emulation = (hardware: Hardware): readonly string[] => [
  '-accel',
  `tcg,tb-size=${hardware === PLAIN ? 64 : 1_536}`,
  // Tell systemd to disable address space randomization, which makes each start of a program slower than the last.
  ...['-smbios', 'type=11,value=io.systemd.credential:sysctl.extra=kernel.randomize_va_space=0'],
]
/** QEMU's names for the keys of a US keyboard that are not letters or digits. */
const KEYS: Readonly<Record<string, string>> = {
  '\n': 'ret',
  ' ': 'spc',
  '-': 'minus',
  '=': 'equal',
  '.': 'dot',
  ',': 'comma',
  '/': 'slash',
  ':': 'shift-semicolon',
  _: 'shift-minus',
}
const PLAIN: Hardware = { memoryMiB: MEMORY_MIB, devices: [], diskGiB: null }

export class QemuMachine implements AsyncDisposable {
  readonly #directory: string
  readonly #disk: string
  readonly #hardware: Hardware
  #process: ChildProcess | null = null
  #serial: Socket | null = null
  #messages: AsyncIterator<string> | null = null
  boots = 0
  /** Whether the machine has serial ports when it is next powered on. */
  hasSerialPorts = true

  private constructor(directory: string, disk: string, hardware: Hardware) {
    this.#directory = directory
    this.#disk = disk
    this.#hardware = hardware
  }

  /** @param base a raw disk image, which is only read */
  static async on(directory: string, base: string, hardware = PLAIN): Promise<QemuMachine> {
    const own = mkdtempSync(join(directory, 'machine-'))
    const disk = join(own, 'disk.qcow2')
    const size = hardware.diskGiB === null ? [] : [`${hardware.diskGiB}G`]
    await execa('qemu-img', ['create', '-q', '-f', 'qcow2', '-F', 'raw', '-b', base, disk, ...size])
    return new QemuMachine(own, disk, hardware)
  }

  /** Uses an existing qcow2 disk, which outlives the machine. */
  static withDisk(directory: string, disk: string, hardware: Hardware): QemuMachine {
    return new QemuMachine(mkdtempSync(join(directory, 'machine-')), disk, hardware)
  }

  /** Copies a saved machine, which must be off. */
  async copy(): Promise<QemuMachine> {
    const own = mkdtempSync(join(this.#directory, '../machine-'))
    const disk = join(own, 'disk.qcow2')
    await execa('cp', ['--reflink=auto', this.#disk, disk])
    return new QemuMachine(own, disk, this.#hardware)
  }

  /** Returns whether the machine's disk still has the same contents as the `base` image. */
  async isUntouched(base: string): Promise<boolean> {
    const { exitCode } = await execa('qemu-img', ['compare', '-q', this.#disk, base], { reject: false })
    return exitCode === 0
  }

  /** Returns the texts that appear unencrypted on the raw disk. The machine must be off. */
  async findPlaintext(texts: readonly string[]): Promise<string[]> {
    const raw = join(this.#directory, 'disk.raw')
    await execa('qemu-img', ['convert', '-U', '-O', 'raw', this.#disk, raw])
    const search = 'tar --sparse -cP "$0" | LC_ALL=C grep -aFo -e "$1"; rm "$0"'
    const { stdout } = await execa('sh', ['-c', search, raw, texts.join('\n')])
    return texts.filter((text) => stdout.includes(text))
  }

  get console(): string {
    const path = join(this.#directory, 'console.log')
    return existsSync(path) ? readFileSync(path, 'utf8') : ''
  }

  /** The size of the overlay file, which grows with each block that the guest writes for the first time. */
  get writtenBytes(): number {
    return statSync(this.#disk).size
  }

  /** Limits the write rate of the default disk until the next power cut. */
  async limitWrites(bytesPerSecond: number): Promise<void> {
    await this.#monitor(`block_set_io_throttle virtio0 0 0 ${bytesPerSecond} 0 0 0`)
  }

  /** Powers on. @returns the guest program's first message */
  async boot(): Promise<Extract<GuestMessage, { kind: 'up' }>> {
    await this.powerOn()
    return this.up()
  }

  /** Resumes the saved machine. */
  async resumeSnapshot(): Promise<void> {
    await this.powerOn(['-loadvm', SNAPSHOT_NAME])
  }

  /** Powers on, and cuts the power as soon as the kernel starts init. */
  async bootHalfway(): Promise<void> {
    const before = this.console.length
    await this.powerOn()
    while (!this.console.slice(before).includes('Run /init')) await setTimeout(20)
    await this.cutPower()
  }

  /** Waits until the machine is up, possibly after several boots. */
  async up(): Promise<Extract<GuestMessage, { kind: 'up' }>> {
    const message = await this.#receive()
    if (message.kind !== 'up') throw new Error(`instead of coming up it says ${JSON.stringify(message)}`)
    return message
  }

  async request(order: GuestCommand): Promise<GuestMessage> {
    this.#send(order)
    return this.#receive()
  }

  /** Sends a command to the guest program, and throws if it fails. */
  async runCommand(order: GuestCommand): Promise<Extract<GuestMessage, { kind: 'done' }>['status']> {
    const message = await this.request(order)
    if (message.kind !== 'done') throw new Error(`${order.verb}: ${JSON.stringify(message)}`)
    return message.status
  }

  async reboot(): Promise<Extract<GuestMessage, { kind: 'up' }>> {
    this.#send({ verb: 'reboot' })
    return this.up()
  }

  /** Saves memory and disk, then powers off. */
  async saveSnapshot(): Promise<void> {
    await this.#monitor(`savevm ${SNAPSHOT_NAME}`)
    await this.cutPower()
  }

  /** Waits until the serial console shows the text after offset `from`. */
  async waitForOutput(text: string, from = 0): Promise<void> {
    await until(text, () => this.console.includes(text, from), {
      timeoutMs: BOOT_MS,
      describe: () => this.console.slice(-3_000),
    })
  }

  /** Saves a screenshot as a PNG file. The machine needs `hasScreen`. */
  async screenshot(path: string): Promise<void> {
    await this.#monitor(`screendump ${path} -f png`)
  }

  /** Types at the keyboard; `\n` is Enter. */
  async type(text: string): Promise<void> {
    await this.press(...[...text].map((one) => KEYS[one] ?? one.replace(/[A-Z]/, 'shift-$&').toLowerCase()))
  }

  /** Presses keys one after another, by QEMU's names: `down`, `esc`, `ctrl-alt-f2`. */
  async press(...keys: readonly string[]): Promise<void> {
    await this.#monitor(...keys.map((key) => `sendkey ${key}`))
  }

  /** Keeps a key pressed until the power is cut. */
  async hold(key: string): Promise<void> {
    await this.#monitor(`sendkey ${key} ${BOOT_MS}`)
  }

  /** Sends bytes to the second serial port, which UEFI reads like a keyboard. */
  sendSerial(text: string): void {
    this.#serial?.write(text)
  }

  /** Runs commands of QEMU's monitor, which print nothing unless they fail. */
  async #monitor(...commands: readonly string[]): Promise<void> {
    const monitor = connect(join(this.#directory, 'monitor'))
    const lines = createInterface({ input: monitor })[Symbol.asyncIterator]()
    const ask = async (command: object): Promise<void> => {
      monitor.write(`${JSON.stringify(command)}\n`)
      for (;;) {
        const { value, done } = await lines.next()
        if (done === true) throw new Error('QEMU’s monitor has ended')
        const answer: unknown = JSON.parse(value)
        if (typeof answer !== 'object' || answer === null) continue
        if ('error' in answer) throw new Error(value)
        if (!('return' in answer)) continue
        if (typeof answer.return === 'string' && answer.return !== '') throw new Error(answer.return)
        return
      }
    }
    try {
      await ask({ execute: 'qmp_capabilities' })
      for (const command of commands)
        await ask({ execute: 'human-monitor-command', arguments: { 'command-line': command } })
    } finally {
      monitor.destroy()
    }
  }

  /** Cuts the power. Unflushed writes of the guest are lost. */
  async cutPower(): Promise<void> {
    const process = this.#process
    this.#process = null
    this.#serial?.destroy()
    this.#serial = null
    if (process === null) return
    if (process.exitCode !== null || process.signalCode !== null) return
    const ended = once(process, 'exit')
    process.kill('SIGKILL')
    await ended
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.cutPower()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  /** Starts QEMU without waiting for the guest to boot. */
  async powerOn(more: readonly string[] = []): Promise<void> {
    this.boots += 1
    const at = (name: string): string => join(this.#directory, name)
    rmSync(at('line'), { force: true })
    rmSync(at('monitor'), { force: true })
    const messages = openSync(at('console.log'), 'a')
    const { networkOf, time, rebootsCold = false } = this.#hardware
    const inside = networkOf === undefined ? [] : ['nsenter', '--target', String(networkOf), '--net', '--']
    const emulator = qemuFor(this.#hardware)
    const qemu = time?.inside([emulator, '-rtc', `base=${time.now.toISOString().slice(0, 19)}`]) ?? [emulator]
    const [program = '', ...first] = [...inside, ...qemu]
    const tpm = this.#hardware.hasTpm === true ? await startTpm(this.#directory, this.boots) : []
    const process = spawn(
      program,
      [
        ...first,
        ...(this.#hardware.usesKvm === true ? ['-accel', 'kvm'] : emulation(this.#hardware)),
        ...['-m', String(this.#hardware.memoryMiB), '-display', 'none', '-nodefaults'],
        ...boardArguments(this.#hardware, this.#directory, this.#disk),
        ...['-chardev', `file,id=console,path=${at('console.log')},append=on`],
        ...['-chardev', `socket,id=line,path=${at('line')},server=on,wait=off`],
        ...(this.hasSerialPorts ? ['-serial', 'chardev:console', '-serial', 'chardev:line'] : []),
        ...tpm,
        ...['-qmp', `unix:${at('monitor')},server=on,wait=off`],
        ...this.#hardware.devices,
        ...(rebootsCold ? ['-no-reboot'] : []),
        ...more,
      ],
      { stdio: ['ignore', messages, messages] },
    )
    closeSync(messages)
    this.#process = process
    process.once('exit', (code) => {
      const isReboot = rebootsCold && code === 0 && !this.console.trimEnd().endsWith('Power down')
      if (isReboot && this.#process === process) void this.powerOn()
    })
    const socket = await this.#connect(at('line'), process)
    this.#serial = socket
    const lines = createInterface({ input: socket })
    // A destroyed socket emits no `end`, so a reader would wait forever after a power cut.
    socket.once('close', () => lines.close())
    this.#messages = lines[Symbol.asyncIterator]()
  }

  async #connect(path: string, process: ChildProcess): Promise<Socket> {
    for (;;) {
      const socket = await new Promise<Socket | null>((resolve) => {
        const tried = connect(path)
        tried.once('connect', () => resolve(tried))
        tried.once('error', () => resolve(null))
      })
      if (socket !== null) return socket
      if (process.exitCode !== null) throw new Error(`QEMU does not start: ${this.console.slice(-500)}`)
      await setTimeout(20)
    }
  }

  #send(order: GuestCommand): void {
    this.sendSerial(`${JSON.stringify(order)}\n`)
  }

  /** The guest's next message. Other lines, such as the kernel's, are skipped. */
  async #receive(): Promise<GuestMessage> {
    const incoming = this.#messages
    if (incoming === null) throw new Error('the machine is off')
    const late = setTimeout(BOOT_MS, null, { ref: false })
    for (;;) {
      const next = await Promise.race([incoming.next(), late])
      if (next === null) throw new Error(`no word in ${BOOT_MS} ms; console:\n${this.console.slice(-3_000)}`)
      const { value, done } = next
      if (done === true) throw new Error(`the machine went off; console:\n${this.console.slice(-3_000)}`)
      if (!value.startsWith('{')) continue
      return guestMessageSchema.parse(JSON.parse(value))
    }
  }
}
