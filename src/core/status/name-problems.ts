/** Warns about placeholder host names, which become permanent at the join, and about rules that match no name. */
import type { HostProblem } from '../base/problem.ts'
import { type K3sRule, matchesRule } from '../kubernetes/settings.ts'
import { preferredName } from '../plan/node-names.ts'
import type { Plan } from '../plan/plan.ts'

type Machine = Pick<Plan['members'][number], 'id' | 'name' | 'role'>

/** The names of machines without a host name. `localhost` becomes `node`, and the kernel's `(none)` becomes `none`. */
const UNNAMED_HOST_NAMES = ['node', 'none']
/** Also the default host names of distributions, which an owner may be content with. */
const PLACEHOLDER_HOST_NAMES = [
  ...UNNAMED_HOST_NAMES,
  ...'alpine archlinux armbian debian dietpi fedora kairos linux nixos raspberrypi ubuntu'.split(' '),
  // The names that installers leave behind.
  ...'localhost-live ubuntu-server unassigned-hostname'.split(' '),
]

/** Checks the name of a machine that has not joined yet. */
export function placeholderNameProblems(name: string): HostProblem[] {
  if (!PLACEHOLDER_HOST_NAMES.includes(name)) return []
  return [
    {
      code: 'name.placeholder',
      message: `this machine has a placeholder host name, and keeps the name "${name}" once it has joined`,
      hint: 'set a unique host name now, for example with `hostnamectl set-hostname NAME`',
    },
  ]
}

export function memberNameProblems(
  members: readonly Machine[],
  hostNameOf: (member: Machine) => string | undefined,
): HostProblem[] {
  const affectedMembers = members.flatMap((member) => {
    const joinedAs = preferredName(member.name, member.id)
    if (!PLACEHOLDER_HOST_NAMES.includes(joinedAs)) return []
    const hostName = hostNameOf(member) ?? joinedAs
    if (hostName !== joinedAs) return `${member.name} (its host name is now ${hostName})`
    return UNNAMED_HOST_NAMES.includes(joinedAs) ? member.name : []
  })
  if (affectedMembers.length === 0) return []

  return [
    {
      code: 'name.placeholder',
      message: `these machines joined with a placeholder host name, and keep it as their name: ${affectedMembers.slice(0, 8).join(', ')}`,
      hint:
        members.length === 1
          ? 'the name matters only for rules and DNS names. To change it, set the host name, form a new cluster and migrate your apps'
          : 'to rename a machine, move its volumes away, set its host name, and run `muster node remove NAME` on a server. Then run `muster reset` and `systemctl restart muster` on the machine. If it was a server, finish with `muster node promote NEW`',
    },
  ]
}

/** Rules without names are not checked, because they are meant for any machine that gets the role. */
export function unmatchedRuleProblems(rules: readonly K3sRule[], members: readonly Machine[]): HostProblem[] {
  const unmatchedRules = rules
    .filter((rule) => !members.some(({ name, role }) => matchesRule(rule, name, role)))
    .flatMap(({ match: { names, role } }) =>
      names === null ? [] : `${role ?? 'machine'} named ${names.join(' or ')}`,
    )
  if (unmatchedRules.length === 0) return []

  return [
    {
      code: 'config.unmatched-rule',
      message: `a rule in distribution.rules has no effect, because there is no ${unmatchedRules.join(', and no ')}`,
      hint: 'add the machine, or correct the rule with `muster config edit`. Rules match the names in `muster status`, which do not follow later changes of host names',
    },
  ]
}
