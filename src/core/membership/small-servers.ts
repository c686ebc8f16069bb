/** Reports Kubernetes servers with less memory or fewer CPU cores than k3s requires. No role is changed for that. */
import type { Millis } from '../base/ids.ts'
import { joinNames } from '../base/join-names.ts'
import type { HostProblem } from '../base/problem.ts'
import type { Claim } from '../base/record.ts'
import { isAlive } from '../consensus/heartbeats.ts'
import { recordOf } from '../gossip/gossip.ts'
import type { Plan } from '../plan/plan.ts'
import { lacksCores, lacksMemory } from '../plan/server-choice.ts'
import type { NodeState } from '../state.ts'

const isSmall = (claim: Claim): boolean => lacksMemory(claim) || lacksCores(claim)

export function smallServerProblems(state: NodeState, plan: Plan, now: Millis): HostProblem[] {
  if (plan.settings.k3s === null) return []

  const machines = plan.members.flatMap((member) => {
    const claim = recordOf(state, member.id)?.claim
    return claim === undefined ? [] : [{ member, claim }]
  })
  const smallServers = machines.filter(({ member, claim }) => member.role === 'server' && isSmall(claim))
  const [firstSmall] = smallServers
  if (firstSmall === undefined) return []

  const largerAgent = machines.find(
    ({ member, claim }) =>
      member.role === 'agent' &&
      claim.serverPreference !== 'never' &&
      !isSmall(claim) &&
      isAlive(state, member.id, now),
  )
  const sizes = smallServers.map(({ member, claim }) => `${member.name} has ${sizeText(claim)}`)
  return [
    {
      code: 'servers.small',
      // A server with one core is only slow, but a server without enough memory stops answering.
      severity: smallServers.some(({ claim }) => lacksMemory(claim)) ? 'warning' : 'info',
      message: `a Kubernetes server needs 2 cores and 2 GB of memory, but ${joinNames(sizes)}`,
      hint:
        largerAgent === undefined
          ? 'give the server more memory or cores, or replace it with a larger machine'
          : `run \`muster node promote ${largerAgent.member.name}\`, then \`muster node demote ${firstSmall.member.name}\``,
    },
  ]
}

const sizeText = ({ cpus, memoryMiB }: Claim): string =>
  `${cpus} ${cpus === 1 ? 'core' : 'cores'} and ${memoryMiB} MiB`
