/**
 * The turn on disk, readable for all releases: a machine may fall back to an earlier muster, or be updated
 * during a turn.
 *
 *     rollout.json   what was done for which attempt
 *     second-try     how far the last trial got. Releases before e5018a46 refuse further keys in rollout.json
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { RolloutStepMemory, Turn } from './rollout-step.ts'

const attemptSchema = z.number().int()
const inBootSchema = z.strictObject({ attempt: attemptSchema, bootId: z.string().nullable() })

const rolloutSchema = z.strictObject({
  staged: z.strictObject({ number: z.number().int(), digest: z.string() }).nullable(),
  /** `isBack`: the previous image boots next, with no trial armed. */
  emptied: inBootSchema.extend({ isBack: z.boolean().default(false) }).nullable(),
  isEmpty: z.boolean(),
  rebooted: inBootSchema.nullable().catch(null),
  givenUp: inBootSchema.nullable().default(null),
  /** The last that failed before its trial. */
  refused: z.strictObject({ attempt: attemptSchema, reason: z.string() }).nullable().default(null),
  /** Withdrawn: that its image does not run is no failure. */
  takenBack: attemptSchema.nullable().default(null),
  /** Where staging arms: what is being staged. */
  staging: inBootSchema.optional(),
})
type Rollout = z.infer<typeof rolloutSchema>

const secondTrySchema = z.object({
  digest: z.string(),
  /** The last attempt in which muster ran. */
  ran: attemptSchema.nullable(),
  again: attemptSchema.nullable(),
})
type SecondTry = z.infer<typeof secondTrySchema>

const ROLLOUT = 'rollout.json'
const SECOND_TRY = 'second-try'

/** Every step checks the slots anyway. */
export async function readRolloutStep(directory: string): Promise<RolloutStepMemory> {
  const rollout = await readAs(rolloutSchema, join(directory, ROLLOUT))
  const tried = await readAs(secondTrySchema, join(directory, SECOND_TRY))
  const retried =
    tried === null || tried.again === null ? null : { digest: tried.digest, attempt: tried.again }
  const turn = turnIn(rollout ?? NONE, tried)
  return { turn, image: rollout?.staged ?? null, isEmpty: rollout?.isEmpty ?? false, retried }
}

async function readAs<T>(schema: z.ZodType<T>, path: string): Promise<T | null> {
  try {
    return schema.parse(JSON.parse(await readFile(path, 'utf8')))
  } catch {
    return null
  }
}

/**
 * After a power cut in between, the turn may be retried. In the other order its earlier reboot would count as
 * the second trial's.
 */
export async function writeRolloutStep(directory: string, known: RolloutStepMemory): Promise<void> {
  await writeDurably(join(directory, ROLLOUT), JSON.stringify(rolloutOf(known)))
  const tried = secondTryOf(known)
  if (tried !== null) await writeDurably(join(directory, SECOND_TRY), JSON.stringify(tried))
}

type Done = Omit<Rollout, 'staged' | 'isEmpty'>
const NONE: Done = { emptied: null, rebooted: null, givenUp: null, refused: null, takenBack: null }

const rolloutOf = ({ turn, image, isEmpty }: RolloutStepMemory): Rollout => ({
  staged: image,
  isEmpty,
  ...NONE,
  ...doneFor(turn),
})

/** An earlier boot's events have no boot ID, which every release reads as "not this boot". */
function doneFor(turn: Turn): Partial<Done> {
  if (turn.kind === 'idle') return {}
  const { attempt } = turn
  const before = { attempt, bootId: null }
  switch (turn.kind) {
    case 'staging':
      return { staging: { attempt, bootId: turn.bootId } }
    case 'ready':
    case 'down': {
      const here = { attempt, bootId: turn.bootId }
      const emptied = { ...here, isBack: turn.undoes !== null }
      return { emptied, rebooted: turn.kind === 'down' ? here : null, takenBack: turn.undoes }
    }
    case 'up':
      return { rebooted: { attempt, bootId: turn.bootId }, takenBack: turn.undoes }
    case 'trial':
      return { emptied: { ...before, isBack: false }, rebooted: turn.isOrdered ? before : null }
    case 'leaving':
      return { givenUp: { attempt, bootId: turn.bootId }, rebooted: turn.isOrdered ? before : null }
    case 'fallen':
      return { givenUp: before }
    case 'withdrawn':
      return { takenBack: attempt }
    case 'refused':
      return { refused: { attempt, reason: turn.reason } }
    case 'again':
      return {}
  }
}

/** Null: the file stays as it is. */
function secondTryOf({ turn, retried }: RolloutStepMemory): SecondTry | null {
  if (turn.kind === 'again') return { digest: turn.digest, ran: turn.attempt, again: turn.attempt }
  if (turn.kind !== 'trial' || turn.isCounted) return null
  const { digest, attempt: ran } = turn
  return { digest, ran, again: retried?.digest === digest ? retried.attempt : null }
}

/** The newest attempt in any field counts. */
function turnIn(done: Done, tried: SecondTry | null): Turn {
  const { emptied, rebooted, givenUp, refused, takenBack, staging } = done
  const named = [emptied, rebooted, givenUp, refused, staging].map((each) => each?.attempt)
  const attempts = [...named, takenBack, tried?.ran, tried?.again].filter((each) => each != null)
  if (attempts.length === 0) return { kind: 'idle' }
  const attempt = Math.max(...attempts)
  const isOrdered = rebooted?.attempt === attempt
  if (refused?.attempt === attempt) return { kind: 'refused', attempt, reason: refused.reason }
  if (givenUp?.attempt === attempt) return { kind: 'leaving', attempt, bootId: givenUp.bootId, isOrdered }
  if (takenBack === attempt) return { kind: 'withdrawn', attempt }
  if (tried?.ran === attempt && tried.again !== attempt)
    return { kind: 'trial', attempt, digest: tried.digest, isOrdered, isCounted: false }
  if (emptied?.attempt === attempt) {
    const { bootId, isBack } = emptied
    // If rolling back is the reboot, earlier releases record only then which attempt is undone.
    return { kind: isOrdered ? 'down' : 'ready', attempt, bootId, undoes: isBack ? (takenBack ?? 0) : null }
  }
  if (isOrdered) return { kind: 'up', attempt, bootId: rebooted.bootId, undoes: takenBack }
  if (staging?.attempt === attempt) return { kind: 'staging', attempt, bootId: staging.bootId }
  return { kind: 'again', attempt, digest: tried?.digest ?? '' }
}
