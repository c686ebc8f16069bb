/** Delegates OS slot operations to a user-supplied program. docs/operating-systems.md defines the program's interface. */
import * as z from 'zod'
import { withoutUndefined } from '../../../core/base/without-undefined.ts'
import {
  type ProgramResult,
  QUERY_TIMEOUT_MS,
  type Shell,
  STAGE_TIMEOUT_MS,
  toolError,
  unexpectedOutput,
} from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'

const shortText = z.string().min(1).max(256)

const statusSchema = z.object({
  booted: z.object({ slot: shortText.nullable() }),
  next: z.object({ slot: shortText.nullable(), once: z.boolean() }),
  slots: z
    .array(
      z.object({
        slot: shortText,
        digest: shortText.nullable(),
        version: shortText.nullable(),
        state: z.enum(['good', 'trial', 'bad', 'empty', 'unknown']),
        /** The path of the image in this slot. muster may read it to avoid downloading the same data again. */
        content: z.string().startsWith('/').max(4_096).optional(),
      }),
    )
    .min(1)
    .max(16),
  fallback: z
    .object({
      reason: z.enum(['never-armed', 'died', 'unreadable', 'unhealthy', 'unknown']),
      evidence: z.string().max(1_024),
    })
    .nullable(),
  declares: z
    .object({
      stageArms: z.boolean(),
      confirmsItself: z.boolean(),
      armReboots: z.boolean(),
      rollbackReboots: z.boolean(),
    })
    .partial()
    .optional(),
})

const stagedSchema = z.object({ slot: shortText })
const emptySchema = z.object({})

const EXIT_NOT_SUPPORTED = 2
const EXIT_RETRY_LATER = 75

export class ExecTool implements SlotTool {
  readonly name: string
  readonly traits: EngineTraits
  readonly #program: string
  readonly #shell: Shell

  private constructor(program: string, shell: Shell, traits: EngineTraits) {
    this.name = program
    this.#program = program
    this.#shell = shell
    this.traits = traits
  }

  static async start(program: string, shell: Shell): Promise<ExecTool> {
    const tool = new ExecTool(program, shell, NO_TRAITS)
    const { declares = {} } = await tool.#call('status', {}, statusSchema, QUERY_TIMEOUT_MS)
    return new ExecTool(program, shell, { ...NO_TRAITS, ...withoutUndefined(declares) })
  }

  async observe(): Promise<ObservedToolState> {
    const { booted, next, slots } = await this.#call('status', {}, statusSchema, QUERY_TIMEOUT_MS)
    return { booted: booted.slot, next, slots }
  }

  async fallbackCause(): Promise<FallbackCause | null> {
    return (await this.#call('status', {}, statusSchema, QUERY_TIMEOUT_MS)).fallback
  }

  async stage({ ref, path, digest, version, size }: StageTarget): Promise<string> {
    const request = { ref, path, digest, version, size }
    return (await this.#call('stage', request, stagedSchema, STAGE_TIMEOUT_MS)).slot
  }

  async arm({ slot, digest, attempt }: ArmedSlot): Promise<void> {
    await this.#call('arm', { slot, digest, attempt }, emptySchema, QUERY_TIMEOUT_MS)
  }

  async confirm({ slot, digest, attempt }: ArmedSlot): Promise<void> {
    await this.#call('confirm', { slot, digest, attempt }, emptySchema, QUERY_TIMEOUT_MS)
  }

  async rollback({ slot, digest, attempt, from }: ArmedSlot, reason: string): Promise<void> {
    await this.#call('rollback', { slot, digest, attempt, from, reason }, emptySchema, QUERY_TIMEOUT_MS)
  }

  async #call<T>(command: string, document: object, schema: z.ZodType<T>, timeoutMs: number): Promise<T> {
    const input = `${JSON.stringify(document)}\n`
    const result = await this.#shell.run(this.#program, [command], { input, timeoutMs })
    if (result.exitCode !== 0) throw errorForExitCode(this.#program, command, result)

    let response: unknown
    try {
      response = JSON.parse(result.stdout)
    } catch {
      throw unexpectedOutput(this.#program, `${command} printed no JSON document`)
    }

    const parsed = schema.safeParse(response)
    if (parsed.success) return parsed.data
    throw unexpectedOutput(this.#program, `${command}: ${z.prettifyError(parsed.error)}`)
  }
}

function errorForExitCode(program: string, command: string, result: ProgramResult): SlotError {
  if (result.exitCode === EXIT_NOT_SUPPORTED) {
    return new SlotError(
      'MUSTER_E_SLOT_UNSUPPORTED',
      `${program} does not support ${command}`,
      'the program must implement all five subcommands described in docs/operating-systems.md',
    )
  }
  if (result.exitCode === EXIT_RETRY_LATER) {
    return new SlotError(
      'MUSTER_E_SLOT_LATER',
      `${program} cannot run \`${command}\` now: ${result.stderr.trim().slice(-200) || 'no reason given'}`,
      'muster retries automatically',
    )
  }
  return toolError(program, [command], result)
}
