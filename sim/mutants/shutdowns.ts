/** Planted bugs in the cluster shutdown (rule 15). */
import type { Mutant } from './mutant.ts'

export const shutdownMutants: readonly Mutant[] = [
  {
    seedKind: 'shutdowns',
    name: 'shutdown: a request from an agent is accepted',
    file: '../features/shutdown/core/calls.ts',
    from: 'plan !== null && isServer(plan, from)',
    to: 'plan !== null',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: an expired request is accepted',
    file: 'shutdown/request.ts',
    from: ' || now >= request.until',
    to: '',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: a request for a different boot is accepted',
    file: 'shutdown/request.ts',
    from: 'request.boot !== boot || ',
    to: '',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: a restarted machine repeats a completed shutdown',
    file: 'shutdown/request.ts',
    from: "record.stage === 'off' ? record.ids : []",
    to: '[]',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: the deadline is not converted to the receiver’s clock',
    file: '../features/shutdown/core/calls.ts',
    from: 'request.until + clock.aheadMs',
    to: 'request.until',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: the earlier deadline of a second request is ignored',
    file: 'shutdown/request.ts',
    from: 'newIds.length > 0 && request.until < record.until',
    to: 'false',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: a server does not wait for the members’ answers',
    file: '../features/shutdown/core/stages.ts',
    from: "['on', 'going'].includes(stateOfPeer(peer))",
    to: 'false',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: stopping the apps never times out',
    file: '../features/shutdown/core/stages.ts',
    from: 'if (remainingMs > 0) return null',
    to: 'return null',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: machines that are off are marked as failed',
    file: 'failover/lost-machines.ts',
    from: ' && state.shutdown === null',
    to: '',
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: servers that are off are replaced',
    file: 'membership/downtime.ts',
    from: ' || state.shutdown !== null',
    to: '',
    also: {
      file: 'membership/server-replacement.ts',
      from: 'if (state.shutdown === null) reconcileServers',
      to: 'reconcileServers',
    },
  },
  {
    seedKind: 'shutdowns',
    name: 'shutdown: the cluster waits for ever for a machine',
    file: 'shutdown/request.ts',
    from: 'return now < record.until ? record',
    to: 'return true ? record',
  },
]
