/** The test environment: a laptop and four machines on an isolated LAN. */
import { appendFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { DebianMachine, type Screen } from '../../lab/manual/debian-machine.ts'
import { type DocCommand, fillPlaceholders } from '../../lab/manual/pages.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'

export const ROOT = join(import.meta.dirname, '../..')
/** The transcript and the machines' journals, which are kept after the run. */
const RECORDS = join(ROOT, 'dist/manual')

/** Journal lines that show that the daemon crashed. */
const FAILURE = /Main process exited|Failed with result|Scheduled restart|timed out\. Killing|"how":"failed"/
const BUG = 'bug in muster'

export interface Variation {
  /** Values for the command's placeholders. */
  readonly fill?: Readonly<Record<string, string>>
  /** Whether the command ends the terminal session, in which case its exit code is ignored. */
  readonly isCutOff?: boolean
}

export class Shop {
  readonly laptop: DebianMachine
  readonly racks: readonly [DebianMachine, DebianMachine, DebianMachine, DebianMachine]
  readonly commandsRun = new Set<DocCommand>()
  readonly #lab: Lab
  readonly #begun = performance.now()

  /** @param diskSize gives each machine a file system of its own, which a test may fill */
  static async open(diskSize?: string): Promise<Shop> {
    rmSync(RECORDS, { recursive: true, force: true })
    mkdirSync(RECORDS, { recursive: true })
    const lab = await createLab({
      name: 'manual',
      hosts: 5,
      config: '',
      program: { argv: ['/bin/false'], bundle: null },
      hostName: (index) => (index === 5 ? 'laptop' : `rack-${index}`),
      ownDirectories: ['/etc'],
      ...(diskSize !== undefined && { diskSize }),
    })
    if (diskSize !== undefined && !lab.losesUnsynced)
      throw new Error('without loop devices, the test would fill this computer’s disk')
    const shop = new Shop(lab)
    await Promise.all(shop.machines.map((machine) => machine.switchOn()))
    return shop
  }

  private constructor(lab: Lab) {
    const at = (index: number): DebianMachine => {
      const host = lab.hosts.find((each) => each.index === index)
      if (host === undefined) throw new Error(`there is no machine ${index}`)
      return new DebianMachine(lab, host)
    }
    this.#lab = lab
    this.racks = [at(1), at(2), at(3), at(4)]
    this.laptop = at(5)
  }

  /** The lab's temporary directory on the host. The machines mount its `shared` folder. */
  get directory(): string {
    return this.#lab.directory
  }

  get machines(): readonly DebianMachine[] {
    return [...this.racks, this.laptop]
  }

  /** Serves this binary from a mirror on the LAN, as muster's default k3s release. */
  async offerK3s(path: string, version: string): Promise<void> {
    const variables = await (await OriginServer.start(this.#lab)).publishK3s(path, version)
    const assignments = Object.entries(variables)
      .map(([name, value]) => `"${name}=${value}"`)
      .join(' ')
    const script = `cat >/etc/systemd/system.conf.d/mirror.conf; systemctl set-environment ${assignments}`
    for (const rack of this.racks)
      await this.shell(rack, script, `[Manager]\nDefaultEnvironment=${assignments}\n`)
  }

  /** Runs a command as a user who has sudo, and returns the terminal output. Throws if the command fails. */
  type(machine: DebianMachine, command: DocCommand, variation: Variation = {}): Promise<string> {
    return this.#type(machine, command, variation, false)
  }

  typeAsRoot(machine: DebianMachine, command: DocCommand, variation: Variation = {}): Promise<string> {
    return this.#type(machine, command, variation, true)
  }

  /** Runs a code block in one shell, so that its lines share variables and the working directory. */
  async typeInOneShell(machine: DebianMachine, block: readonly DocCommand[]): Promise<string> {
    const [first] = block
    if (first === undefined) throw new Error('the block is empty')
    const text = ['set -e', ...block.map((command) => command.text)].join('\n')
    const screen = await this.typeAsRoot(machine, { ...first, text })
    for (const command of block) this.commandsRun.add(command)
    return screen
  }

  /** Runs a script that is not a command from the manual, such as a check. Throws if the script fails. */
  async shell(machine: DebianMachine, script: string, input?: string): Promise<string> {
    const { exitCode, stdout, stderr } = await machine.run(['sh', '-ec', script], input)
    if (exitCode !== 0) throw new Error(`${machine.name}: ${script}: ${stdout}${stderr}`)
    return stdout
  }

  /** Reads the status with curl, which is far cheaper than `muster status --json`. */
  async status(machine: DebianMachine): Promise<StatusDocument> {
    return JSON.parse(
      await this.shell(machine, 'curl -fsS --unix-socket /run/muster.sock http://muster/v1/status'),
    )
  }

  /** Retries `assertion` until it passes, or until a daemon crashes. */
  async eventually(what: string, assertion: () => Promise<unknown>): Promise<void> {
    const failed = new AbortController()
    let attempts = 0
    const attempt = async (): Promise<true> => {
      attempts += 1
      if (attempts % 10 === 0) await this.expectNoFailure().catch((error: unknown) => failed.abort(error))
      await assertion()
      return true
    }
    await until(what, attempt, { timeoutMs: TIMEOUT_MS, everyMs: 1_000, signal: failed.signal })
    this.note(`(${what})`)
  }

  async expectNoFailure(): Promise<void> {
    for (const machine of this.racks) {
      const lines = (await machine.journal('--unit=muster.service')).split('\n')
      expect(lines.filter((line) => FAILURE.test(line) || line.includes(BUG)).join('\n')).toBe('')
    }
  }

  note(text: string): void {
    const seconds = ((performance.now() - this.#begun) / 1_000).toFixed(0)
    appendFileSync(join(RECORDS, 'transcript.txt'), `[${seconds} s] ${text}\n`)
  }

  async close(): Promise<void> {
    try {
      for (const machine of this.machines) machine.stayOff()
      for (const machine of this.racks)
        writeFileSync(join(RECORDS, `${machine.name}.log`), await machine.journal())
    } finally {
      await this.#lab.destroy()
    }
  }

  async #type(
    machine: DebianMachine,
    command: DocCommand,
    { fill = {}, isCutOff = false }: Variation,
    isRoot: boolean,
  ): Promise<string> {
    const line = fillPlaceholders(command.text, fill)
    const prompt = `${machine.name}${isRoot ? '#' : '$'} ${line}`
    const { text, exitCode }: Screen = await machine.type(line, { isRoot, timeoutMs: TIMEOUT_MS })
    this.commandsRun.add(command)
    this.note(`${prompt}\n${text}`.trim())
    const shown = `${command.page}:${command.line}\n${prompt}\n${text}\n`
    expect(text, shown).not.toContain(BUG)
    if (!isCutOff) expect(exitCode, shown).toBe(0)
    return text
  }
}
