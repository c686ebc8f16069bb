/**
 * Stores the state of the rollout step in a format that all releases can read, because a machine may fall back to an
 * older muster or be updated during the step.
 *
 *     rollout.json   the actions completed for each attempt
 *     second-try     the progress of the last trial boot (releases before e5018a46 reject new keys in rollout.json)
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { writeDurably } from '../../base/files/durable-file.ts'
import type { RolloutStepMemory, RolloutStepState } from './rollout-step.ts'

const attemptSchema = z.number().int()
const inBootSchema = z.strictObject({ attempt: attemptSchema, bootId: z.string().nullable() })

const rolloutSchema = z.strictObject({
  staged: z.strictObject({ number: z.number().int(), digest: z.string() }).nullable(),
  /** The upgrade attempt for which the node was drained. `isBack` is true if the attempt is a rollback. */
  emptied: inBootSchema.extend({ isBack: z.boolean().default(false) }).nullable(),
  isEmpty: z.boolean(),
  rebooted: inBootSchema.nullable().catch(null),
  givenUp: inBootSchema.nullable().default(null),
  /** The last upgrade attempt that failed before the machine rebooted into the new image. */
  refused: z.strictObject({ attempt: attemptSchema, reason: z.string() }).nullable().default(null),
  /** The upgrade attempt that was cancelled, recorded so that running the old image is not mistaken for a failure. */
  takenBack: attemptSchema.nullable().default(null),
  /** The upgrade attempt whose image is being installed, on systems where installing also selects the next boot. */
  staging: inBootSchema.optional(),
})
type Rollout = z.infer<typeof rolloutSchema>

const secondTrySchema = z.object({
  digest: z.string(),
  /** The last upgrade attempt in which the new image booted far enough for muster to start. */
  ran: attemptSchema.nullable(),
  again: attemptSchema.nullable(),
})
type SecondTry = z.infer<typeof secondTrySchema>

const ROLLOUT = 'rollout.json'
const SECOND_TRY = 'second-try'

/**
 * Loads the saved state of the rollout step. An unreadable file counts as empty, which is safe because every action
 * also checks the actual state of the OS slots.
 */
export async function readRolloutStep(directory: string): Promise<RolloutStepMemory> {
  const rollout = await readAs(rolloutSchema, join(directory, ROLLOUT))
  const tried = await readAs(secondTrySchema, join(directory, SECOND_TRY))
  const retried =
    tried === null || tried.again === null ? null : { digest: tried.digest, attempt: tried.again }
  const turn = decodeState(rollout ?? NONE, tried)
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
 * Saves the state of the rollout step to rollout.json and then to `second-try`. In this order, a power cut between the
 * writes only repeats the step. In the opposite order, a retried trial boot would seem to have rebooted already.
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
  ...encodeState(turn),
})

/** Converts a rollout step's state to the fields of rollout.json, where a null boot ID means "in an earlier boot". */
function encodeState(turn: RolloutStepState): Partial<Done> {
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

/** Returns the new content of the `second-try` file, or null if the file should stay unchanged. */
function secondTryOf({ turn, retried }: RolloutStepMemory): SecondTry | null {
  if (turn.kind === 'again') return { digest: turn.digest, ran: turn.attempt, again: turn.attempt }
  if (turn.kind !== 'trial' || turn.isCounted) return null
  const { digest, attempt: ran } = turn
  return { digest, ran, again: retried?.digest === digest ? retried.attempt : null }
}

/** Reconstructs the state of the rollout step from the stored fields, using the newest attempt in any field. */
function decodeState(done: Done, tried: SecondTry | null): RolloutStepState {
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
    // `takenBack` defaults to 0, because older muster releases write it only at the reboot if the update tool itself
    // reboots for a rollback.
    return { kind: isOrdered ? 'down' : 'ready', attempt, bootId, undoes: isBack ? (takenBack ?? 0) : null }
  }
  if (isOrdered) return { kind: 'up', attempt, bootId: rebooted.bootId, undoes: takenBack }
  if (staging?.attempt === attempt) return { kind: 'staging', attempt, bootId: staging.bootId }
  return { kind: 'again', attempt, digest: tried?.digest ?? '' }
}
