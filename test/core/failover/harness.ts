/** A cluster of three servers and four agents. Each test gets a private copy of one machine's state. */
import { copyOf } from '../detached-node.ts'
import { type Actor, followersOf, leaderOf } from '../harness.ts'
import { agentsOf, running } from '../k3s-harness.ts'

const world = await running({ count: 7, cluster: { servers: 3, failoverAfterMs: 20_000 } })
world.pass(30_000)

export const leader = leaderOf(world)
export const [second, third] = followersOf(world) as [Actor, Actor]
export const agents = agentsOf(world) as [Actor, Actor, Actor, Actor]
export const [agent] = agents

export const alone = (actor: Actor) => copyOf(actor, world.now)
