/** The base class of the update tool fakes. Programs are functions, and a reboot is a method call. */
import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import { ToolEngine } from '../../../../src/host/os/engines/tool-engine.ts'
import type { ProgramResult, Shell } from '../../../../src/host/os/shell.ts'
import type { SlotEngine, StageTarget } from '../../../../src/host/os/slot-engine.ts'
import { SCRATCH } from '../scratch.ts'
import type { TestMachine, Version } from '../slot-engine.ts'

/** A fake program. A string result is its stdout, with exit code 0. */
export type ToolFake = (args: readonly string[], input?: string) => string | Partial<ProgramResult>

/** Builds a fake `systemctl is-active`, which prints `active` or `inactive` for each unit. */
export const isActive =
  (active: () => readonly string[]): ToolFake =>
  ([, ...units]) =>
    units.map((unit) => `${active().includes(unit) ? 'active' : 'inactive'}\n`).join('')

export abstract class FakeOs implements TestMachine {
  readonly #directory = mkdtempSync(join(SCRATCH, 'muster-tool-'))
  readonly #notes = new Map<string, string>()
  readonly record = join(this.#directory, 'slots.json')
  readonly files = new Map<string, string>()
  /** All commands that were run, oldest first. */
  readonly called: string[] = []
  #boots = 1

  abstract readonly programs: Readonly<Record<string, ToolFake>>
  abstract target(version: Version): StageTarget
  /** Simulates a boot, and returns the version that is then running. */
  protected abstract start(): string
  protected abstract tool(shell: Shell): Promise<SlotTool> | SlotTool

  readonly shell: Shell = {
    run: async (program, args, options) => {
      const found = this.programs[program]
      if (found === undefined) throw new Error(`no program ${program}`)
      this.called.push([program, ...args].join(' '))
      const output = found(args, options?.input)
      const ended = typeof output === 'string' ? { stdout: output } : output
      return { exitCode: 0, stdout: '', stderr: '', ...ended }
    },
    read: async (path) => this.files.get(path) ?? null,
    writeMarker: async (name, text) => void this.#notes.set(name, text),
    readMarker: async (name) => this.#notes.get(name) ?? null,
    has: async (program) => program in this.programs || this.files.has(program),
  }

  async engine(): Promise<SlotEngine> {
    const bootId = async (): Promise<string> => `boot-${this.#boots}`
    return new ToolEngine({
      tool: await this.tool(this.shell),
      path: join(this.#directory, 'slots.json'),
      bootId,
    })
  }

  async boot(): Promise<string> {
    this.#boots += 1
    this.#notes.clear()
    return this.start()
  }

  async remove(): Promise<void> {
    await rm(this.#directory, { recursive: true, force: true })
  }
}

export const failedWith = (stderr: string): Partial<ProgramResult> => ({ exitCode: 1, stderr })

export const named = (version: string): string => Buffer.from(version).toString('hex').padEnd(64, '0')

export const by = (ref: string | null, version: Version, path: string | null = null): StageTarget => ({
  digest: named(`image ${version}`),
  version,
  path,
  size: path === null ? null : 1,
  ref,
})
