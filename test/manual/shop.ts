/** The test environment: a laptop and four machines on a LAN without a way out, and the person who types there. */
import { appendFileSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { OriginServer } from '../../lab/machines/origin.ts'
import { until } from '../../lab/machines/until.ts'
import { DebianMachine, type Screen } from '../../lab/manual/debian-machine.ts'
import { type DocCommand, filled } from '../../lab/manual/pages.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { PATIENCE_MS } from '../k3s/machines.ts'

export const ROOT = join(import.meta.dirname, '../..')
/** All that was typed and shown, and each machine's journal. They stay after the run. */
const RECORDS = join(ROOT, 'dist/manual')

/** What systemd says of a daemon that ended by itself, and what the daemon says then. */
const FAILURE = /Main process exited|Failed with result|Scheduled restart|timed out\. Killing|"how":"failed"/
const BUG = 'bug in muster'

export interface Variation {
  /** Values for the command's placeholders. */
  readonly fill?: Readonly<Record<string, string>>
  /** What follows a command of which a table gives only the verb. */
  readonly more?: string
  /** The command ends the session, so its exit code says nothing. */
  readonly isCutOff?: boolean
}

export class Shop {
  readonly laptop: DebianMachine
  readonly racks: readonly [DebianMachine, DebianMachine, DebianMachine, DebianMachine]
  readonly typed = new Set<DocCommand>()
  readonly #lab: Lab
  readonly #begun = performance.now()

  static async open(): Promise<Shop> {
    rmSync(RECORDS, { recursive: true, force: true })
    mkdirSync(RECORDS, { recursive: true })
    const lab = await createLab({
      name: 'manual',
      hosts: 5,
      config: '',
      program: { argv: ['/bin/false'], bundle: null },
      hostName: (index) => (index === 5 ? 'laptop' : `rack-${index}`),
      ownDirectories: ['/etc'],
    })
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

  /** On the computer, until the shop closes. The machines see `shared` in it. */
  get directory(): string {
    return this.#lab.directory
  }

  get machines(): readonly DebianMachine[] {
    return [...this.racks, this.laptop]
  }

  /** A web server on the LAN takes the place of k3s' releases, and this one that of the tested release. */
  async offerK3s(path: string, version: string): Promise<void> {
    const variables = await (await OriginServer.start(this.#lab)).publishK3s(path, version)
    const words = Object.entries(variables)
      .map(([name, value]) => `"${name}=${value}"`)
      .join(' ')
    const script = `cat >/etc/systemd/system.conf.d/mirror.conf; systemctl set-environment ${words}`
    for (const rack of this.racks) await this.shell(rack, script, `[Manager]\nDefaultEnvironment=${words}\n`)
  }

  /** As the person, who has sudo. @returns what the terminal shows. @throws if the command fails */
  type(machine: DebianMachine, command: DocCommand, variation: Variation = {}): Promise<string> {
    return this.#type(machine, command, variation, false)
  }

  typeAsRoot(machine: DebianMachine, command: DocCommand, variation: Variation = {}): Promise<string> {
    return this.#type(machine, command, variation, true)
  }

  /** For a block whose lines need the directory and the variables of those before them. */
  async typeInOneShell(machine: DebianMachine, block: readonly DocCommand[]): Promise<string> {
    const [first] = block
    if (first === undefined) throw new Error('the block is empty')
    const text = ['set -e', ...block.map((command) => command.text)].join('\n')
    const screen = await this.typeAsRoot(machine, { ...first, text })
    for (const command of block) this.typed.add(command)
    return screen
  }

  /** What the pages say in words, or what only the test wants to know. @throws if it fails */
  async shell(machine: DebianMachine, script: string, input?: string): Promise<string> {
    const { exitCode, stdout, stderr } = await machine.run(['sh', '-ec', script], input)
    if (exitCode !== 0) throw new Error(`${machine.name}: ${script}: ${stdout}${stderr}`)
    return stdout
  }

  /** By curl, which costs a hundredth of `muster status --json`. */
  async status(machine: DebianMachine): Promise<StatusDocument> {
    return JSON.parse(
      await this.shell(machine, 'curl -fsS --unix-socket /run/muster.sock http://muster/v1/status'),
    )
  }

  /** Repeats `claim` until it holds, as a person looks again. A daemon that fails meanwhile ends the wait. */
  async eventually(what: string, claim: () => Promise<unknown>): Promise<void> {
    const failed = new AbortController()
    let looks = 0
    const look = async (): Promise<true> => {
      looks += 1
      if (looks % 10 === 0) await this.expectNoFailure().catch((error: unknown) => failed.abort(error))
      await claim()
      return true
    }
    await until(what, look, { timeoutMs: PATIENCE_MS, everyMs: 1_000, signal: failed.signal })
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
    { fill = {}, more, isCutOff = false }: Variation,
    isRoot: boolean,
  ): Promise<string> {
    const line = [filled(command.text, fill), ...(more === undefined ? [] : [more])].join(' ')
    const prompt = `${machine.name}${isRoot ? '#' : '$'} ${line}`
    const { text, exitCode }: Screen = await machine.type(line, { isRoot, timeoutMs: PATIENCE_MS })
    this.typed.add(command)
    this.note(`${prompt}\n${text}`.trim())
    const shown = `${command.page}:${command.line}\n${prompt}\n${text}\n`
    expect(text, shown).not.toContain(BUG)
    if (!isCutOff) expect(exitCode, shown).toBe(0)
    return text
  }
}
