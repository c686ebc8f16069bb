/** Helpers for clusters that have permanently lost their quorum: surveys, confirmations and fake replies. */

import type { Digest } from '../../../src/core/base/ids.ts'
import {
  buildGenerationRoot,
  type ClusterGeneration,
  type GenerationStart,
  generationStatement,
} from '../../../src/core/generations/generation.ts'
import type { RecoveryScan } from '../../../src/core/generations/recovery-scan.ts'
import type { CommandAnswer } from '../../../src/core/plan/commands.ts'
import type { GenerationRoot } from '../../../src/core/plan/plan.ts'
import type { MessageOf } from '../../../src/core/protocol.ts'
import { defined } from '../../defined.ts'
import { type Actor, formed, planIn, statusIn, type TestWorld, type WorldOptions } from '../harness.ts'

export async function settled(options: WorldOptions): Promise<TestWorld> {
  const world = await formed(options)
  world.pass(2_000)
  return world
}

/** Returns a cluster in which only the first server survives. */
export async function lostQuorum(
  more: Partial<WorldOptions> = {},
): Promise<{ world: TestWorld; left: Actor; gone: [Actor, Actor] }> {
  const world = await settled({ count: 3, ...more })
  const gone: [Actor, Actor] = [world.actor(1), world.actor(2)]
  for (const actor of gone) world.switchOff(actor)
  world.pass(10_000)
  return { world, left: world.actor(0), gone }
}

type Reply = MessageOf<'survey.word'>

/** Builds the survey reply of a healthy server that has the same plan as this node. */
export function replyTo(actor: Actor, changes: Partial<Reply> = {}): Reply {
  const { term, index, plan } = planIn(actor)
  const { era, nextAddress } = plan
  const nothing = { signed: null, blocked: null, leader: null, datastore: null }
  return { kind: 'survey.word', era, plan: { term, index }, nextAddress, ...nothing, ...changes }
}

/** Runs a recovery survey, with fake replies from nodes that appear connected but are not running. */
export function survey(
  world: TestWorld,
  actor: Actor,
  from: string | null = null,
  replies: readonly (readonly [Pick<Actor, 'id'>, Partial<Reply>])[] = [],
): RecoveryScan {
  const request = `survey ${actor.effects.length}`
  for (const [{ id }] of replies) world.dispatch(actor, { kind: 'connected', peer: id })
  world.dispatch(actor, { kind: 'survey', request, from, who: 'ann', why: 'fire' })
  for (const [{ id }, reply] of replies) world.receive(actor, id, replyTo(actor, reply))
  world.pass(4_000)
  for (const [{ id }] of replies) world.dispatch(actor, { kind: 'disconnected', peer: id })
  const found = actor.effects.filter((effect) => effect.kind === 'surveyed').at(-1)
  if (found === undefined || found.request !== request) throw new Error('there was no answer')
  return found.survey
}

export const proposed = (found: RecoveryScan): NonNullable<RecoveryScan['proposal']> => {
  if (found.proposal === null) throw new Error(found.refused?.message)
  return found.proposal
}

/** Confirms a recovery as an operator, and returns the response. */
export function answerTo(
  world: TestWorld,
  actor: Actor,
  era: Digest,
  operator: ClusterGeneration['operator'] = null,
): CommandAnswer {
  const request = `recover ${actor.effects.length}`
  world.dispatch(actor, { kind: 'recover', request, era, operator })
  const found = actor.effects.filter((effect) => effect.kind === 'answer').at(-1)
  if (found === undefined || found.request !== request) throw new Error('there was no answer')
  return found
}

export const recover = (...given: Parameters<typeof answerTo>): boolean => answerTo(...given).ok

export function startOf(left: Actor, more: Partial<GenerationStart> = {}): GenerationStart {
  const base = planIn(left)
  return {
    base,
    survivors: [left.id],
    sources: [],
    nextAddress: base.plan.nextAddress,
    by: { who: 'ann', where: left.id, why: null },
    at: 1,
    ...more,
  }
}

export const generationRoot = (actor: Actor, start: GenerationStart): GenerationRoot =>
  defined(buildGenerationRoot(actor.keys.crypto, start))

export const confirmedBy = (
  id: Digest,
  start: GenerationStart,
  ...actors: readonly Actor[]
): ClusterGeneration => ({
  start,
  operator: null,
  confirmations: actors.map(({ id: node, keys }) => ({
    node,
    signature: keys.crypto.sign(generationStatement(id)),
  })),
})

export const generationIn = (actor: Actor): string => planIn(actor).plan.era
export const problemsIn = (world: TestWorld, actor: Actor): string[] =>
  statusIn(world, actor).problems.map(({ code }) => code)
