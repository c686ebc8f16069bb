/** Serves the routes with which operators see, test and change a sealed setting. */
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import { HintedError } from '../../core/base/hinted-error.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { Explanation } from '../../core/base/problem.ts'
import { SEALED_VALUE_BYTES_MAX } from '../../core/plan/sealed-settings.ts'
import { bindRoutes } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { handleCall, peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import { type EffectiveSetting, effectiveSettingSchema, type SettingSummary, sealedRoutes } from './api.ts'
import type { SealedSetting } from './sealed-setting.ts'

export interface ServedSetting<Value> {
  readonly setting: SealedSetting<Value>
  /** The key with which a machine's own configuration overrides the cluster's value. */
  readonly localConfigKey?: string
  readonly isForAgents: boolean
  summaryOf(value: Value): SettingSummary
  effectiveSetting(): EffectiveSetting
  /**
   * Tries a value out, and returns notes for the operator.
   * @throws HintedError if the value does not work
   */
  test(value: Value, signal: AbortSignal): Promise<string[]>
  /** Returns notes on what replacing or removing a value leaves behind. */
  leftoverNotes?(before: Value, after: Value | null): string[]
}

export class TestError extends HintedError {
  override readonly name = 'TestError'
  /** Set if the receiver is only busy, so that a later test may succeed. */
  readonly retryAfterMs: number | undefined

  constructor(message: string, hint: string, retryAfterMs?: number) {
    super('MUSTER_E_REFUSED', message, hint)
    this.retryAfterMs = retryAfterMs
  }
}

const UNKNOWN: EffectiveSetting = { source: 'unknown', value: null }

const refused = ({ message, hint }: Explanation) => ({ ok: false as const, message, hint })

export function serveSetting<Value>(
  context: Pick<FeatureContext, 'ask' | 'members' | 'self'>,
  served: ServedSetting<Value>,
): Required<Pick<Feature, 'routes' | 'peerCalls'>> {
  const { setting } = served
  const { name } = setting
  const inEffectCall = peerCall({
    about: `${name}-in-effect`,
    request: z.object({}),
    item: effectiveSettingSchema,
  })

  const summaryOf = (value: Value | null): SettingSummary | null =>
    value === null ? null : served.summaryOf(value)

  const servers = () => context.members().filter(({ role }) => role === 'server')

  const serverError = (): Explanation | null => {
    if (servers().length === 0) {
      return {
        message: 'this machine is not in a cluster yet',
        hint: '`muster status` shows what the machine is waiting for',
      }
    }
    if (servers().some(({ id }) => id === context.self)) return null
    return {
      message: `only servers manage the cluster’s ${name}, and this machine is an agent`,
      hint: `run the command with --cluster, or on a server: ${joinNames(servers().map((machine) => machine.name))}`,
    }
  }

  const queryMachines = (): Promise<(EffectiveSetting & { name: string })[]> =>
    Promise.all(
      (served.isForAgents ? context.members() : servers()).map(async (member) => {
        const answer = member.alive ? await itemFrom(context.ask, member.id, inEffectCall, {}) : null
        return { name: member.name, ...(answer ?? UNKNOWN) }
      }),
    )

  const overrideNotes = async (): Promise<string[]> => {
    const overriding = (await queryMachines()).filter(({ source }) => source === 'machine')
    if (overriding.length === 0) return []
    return [
      `The cluster’s ${name} has no effect on ${joinNames(overriding.map((machine) => machine.name))}, where \`${served.localConfigKey}\` in the machine’s own configuration takes precedence.`,
    ]
  }

  const prepare = async (value: Value | null, isTested: boolean, signal: AbortSignal) => {
    const before = setting.value()
    const isSame = isDeepStrictEqual(before, value) && !setting.isUnreadable()
    // Build the change before the test, so that it replaces the value that the notes are about.
    const change = setting.changeTo(value)
    const notes = before === null ? [] : (served.leftoverNotes?.(before, value) ?? [])
    if (isTested && value !== null) notes.push(...(await served.test(value, signal)))
    if (isTested) notes.push(...(await overrideNotes()))
    return { ok: true as const, before: summaryOf(before), after: summaryOf(value), isSame, notes, change }
  }

  return {
    peerCalls: [handleCall(inEffectCall, () => [served.effectiveSetting()])],
    routes: bindRoutes(sealedRoutes(name), {
      async show() {
        const error = serverError()
        if (error !== null) return refused(error)
        return { ok: true as const, cluster: summaryOf(setting.value()), machines: await queryMachines() }
      },
      async prepare({ value, test }, signal) {
        const parsed = setting.schema.nullable().safeParse(value)
        if (!parsed.success) return refused(invalidValueError(name, parsed.error))

        const error = serverError() ?? sizeError(name, parsed.data)
        if (error !== null) return refused(error)

        return await prepare(parsed.data, test, signal).catch((failure: unknown) => {
          if (!(failure instanceof HintedError)) throw failure
          const refusal = refused({
            message: `the ${name} was not changed: ${failure.message}`,
            hint: failure.hint,
          })
          return failure instanceof TestError ? { ...refusal, retryAfterMs: failure.retryAfterMs } : refusal
        })
      },
    }),
  }
}

const invalidValueError = (name: string, { issues: [issue] }: z.ZodError): Explanation => ({
  message: `the ${name} is invalid: ${[...(issue?.path ?? []), issue?.message].join(' ')}`,
  hint: 'correct that value, and try again',
})

function sizeError(name: string, value: unknown): Explanation | null {
  const bytes = Buffer.byteLength(JSON.stringify(value))
  if (bytes <= SEALED_VALUE_BYTES_MAX) return null
  return {
    message: `the ${name} and its key have ${bytes} bytes, but the limit is ${SEALED_VALUE_BYTES_MAX}`,
    hint: 'use a shorter URL or key',
  }
}
