/** Planted bugs in the servers' copies of the bucket and the webhook (rule 27). */
import type { Mutant } from './mutant.ts'

const schedule = 'sealed-settings-'

export const sealedSettingMutants: readonly Mutant[] = [
  {
    name: 'sealed settings: a new server gets a copy that it cannot decrypt',
    schedule,
    file: 'membership/secrets.ts',
    from: 'crypto.seal(member.sealKey, context, value, entropy)',
    to: 'copy.sealed',
  },
  {
    name: 'sealed settings: a demoted server keeps its copies',
    schedule,
    file: 'plan/changes/membership.ts',
    from: '{ ...changes, secrets, members, os:',
    to: '{ ...changes, members, os:',
  },
  {
    name: 'sealed settings: a token rotation drops the copies',
    schedule,
    file: 'plan/changes/commands.ts',
    from: 'secrets: withCopies',
    to: 'secrets: rotated',
  },
  {
    name: 'sealed settings: a recovery drops the copies',
    schedule,
    file: 'generations/generation.ts',
    from: 'secrets: plan.secrets.filter(',
    to: 'secrets: plan.secrets.map(({ node, sealed }) => ({ node, sealed })).filter(',
  },
  {
    name: 'sealed settings: a new value does not replace the old one',
    schedule,
    file: 'plan/changes/sealed-settings.ts',
    from: 'secrets.push({ ...server, copies })',
    to: 'secrets.push({ ...server, copies: { ...copies, ...currentCopies } })',
  },
  {
    name: 'sealed settings: a removed setting stays',
    schedule,
    file: 'plan/changes/sealed-settings.ts',
    from: 'copies: otherCopies })',
    to: 'copies: currentCopies })',
  },
]
