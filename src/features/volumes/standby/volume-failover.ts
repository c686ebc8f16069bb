/**
 * Connects the parts of volume failover to the daemon (rules 40 to 42 of docs/protocol.md).
 *
 *     primary ──copy every 13 s, lease every 3 s──▶ standby
 *        └──────── sync ──▶ a server ◀── sync ────────┘        the leader pairs them, and begins the moves
 *                              ▼ pairings, in Kubernetes
 */

import { join } from 'node:path'
import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { StandbyStatus } from '../../../core/status/apps/standbys.ts'
import { cgroupRoot } from '../../../host/base/cgroups.ts'
import type { FeatureContext } from '../../../host/daemon/feature.ts'
import { type DedicatedCall, handleDedicated, type PeerCallHandler } from '../../../host/net/rpc/call.ts'
import { firstResponse, liveServers } from '../../../host/net/rpc/collect.ts'
import { abandonOnAbort } from '../backup-server/deadlines.ts'
import { grantSchema, tenureSchema } from '../core/pairing.ts'
import { standbyStatuses } from '../core/standby-status.ts'
import { VolumeError } from '../errors.ts'
import type { VolumeMachine } from '../machine/volume-machine.ts'
import { answerSync } from './answer-sync.ts'
import { HANDOVER_CALL, RENEW_CALL, SUCCESSORS_CALL, SYNC_CALL } from './calls.ts'
import { Coordinator, type CoordinatorOptions } from './coordinator.ts'
import { StandbyCopies } from './copies.ts'
import { FailoverLog } from './failover-log.ts'
import { FENCES_DIRECTORY, Fence } from './fence.ts'
import { Grants } from './grants.ts'
import { observePairings } from './observe.ts'
import { PairedMachine } from './paired-machine.ts'
import { listFile } from './stored-list.ts'
import { findSuccessors } from './successors.ts'

export interface VolumeFailoverOptions
  extends Omit<CoordinatorOptions, 'recordFailovers'>,
    Pick<FeatureContext, 'send' | 'status' | 'members'> {
  readonly self: string
  readonly stateDirectory: string
  readonly machine: VolumeMachine
}

export class VolumeFailover {
  readonly machine: PairedMachine
  readonly coordinator: Coordinator
  readonly copies: StandbyCopies
  readonly log: FailoverLog
  readonly peerCalls: readonly PeerCallHandler[]
  readonly #options: VolumeFailoverOptions

  constructor(options: VolumeFailoverOptions) {
    const { stateDirectory, clock, withServer } = options
    const directory = join(stateDirectory, 'volumes')
    const cgroups = cgroupRoot('freezer')
    this.#options = options

    const grants = new Grants(listFile(join(directory, 'grants.json'), grantSchema), clock)
    const copies = new StandbyCopies({
      ...options,
      cgroups,
      host: () => options.status().self.address ?? '',
      acceptedPaths: (pairing, from) => grants.acceptedPaths(pairing, from),
    })
    this.copies = copies
    this.log = new FailoverLog({ ...options, directory })
    this.coordinator = new Coordinator({ ...options, recordFailovers: (facts) => this.log.record(facts) })
    this.machine = new PairedMachine({
      ...options,
      grants,
      copies,
      tenures: listFile(join(directory, 'tenures.json'), tenureSchema),
      fence: new Fence(join(stateDirectory, FENCES_DIRECTORY), cgroups, clock),
      renew: async (standby, renewal) => (await this.#call(standby, RENEW_CALL, renewal)).isGranted,
      sync: (request) => this.#askServers(SYNC_CALL, request),
      findSuccessors: (paths) => this.#askServers(SUCCESSORS_CALL, { paths }),
    })

    this.peerCalls = [
      ...copies.peerCalls,
      this.log.peerCall,
      handleDedicated(RENEW_CALL, async (renewal, _, from) => ({
        isGranted: await this.machine.renew(renewal, from),
      })),
      handleDedicated(SYNC_CALL, async (request, _, from) => {
        const answer = await withServer((server) => answerSync(server, request, from)).catch(() => null)
        if (answer !== null) this.coordinator.noteSync(answer)
        return answer
      }),
      handleDedicated(SUCCESSORS_CALL, ({ paths }) =>
        withServer((server) => findSuccessors(server, paths)).catch(() => null),
      ),
      handleDedicated(HANDOVER_CALL, async (_request, _, from) => {
        const name = options.machines().find(({ id }) => id === from)?.name
        if (name === undefined || !options.isInCharge()) return null
        return { leaving: await this.coordinator.handOver(name) }
      }),
    ]
  }

  problems(): HostProblem[] {
    return [...this.machine.problems(), ...this.coordinator.problems]
  }

  standbys(): Promise<StandbyStatus[]> {
    const { withServer, failoverAfterMs } = this.#options
    return withServer(async (server) => standbyStatuses(await observePairings(server, failoverAfterMs())))
  }

  /** Has the leader move this machine's volumes to their standbys. Returns what the drain must wait for, or null. */
  async handOver(): Promise<string | null> {
    const { leader } = this.#options.status().cluster
    const answer = leader === null ? null : await this.#call(leader, HANDOVER_CALL, {}).catch(() => null)
    if (answer === null) return this.machine.isPrimary ? 'waits for the leader to move its volumes' : null
    return answer.leaving.length === 0
      ? null
      : `waits for ${joinNames(answer.leaving)} to move to another machine`
  }

  /** Implements `muster volume run`. */
  async force(claim: string): Promise<void> {
    if (await this.machine.force(claim)) return
    throw new VolumeError(
      `this machine has no volume ${claim} that depends on a standby`,
      'run the command on the machine that reports volume.fenced, with the claim that the problem names',
    )
  }

  stop(): void {
    this.machine.stop()
    this.coordinator.stop()
    this.log.stop()
  }

  async #askServers<Request, Response>(
    call: DedicatedCall<Request, Response | null>,
    request: Request,
  ): Promise<Response> {
    const { members, status } = this.#options
    const servers = liveServers(members(), { first: status().cluster.leader })
    const answer = await firstResponse(servers, (id) => this.#call(id, call, request).catch(() => null))
    if (answer === null) throw new Error('no server can read the pairings')
    return answer
  }

  #call<Request, Response>(
    id: string,
    call: DedicatedCall<Request, Response>,
    request: Request,
  ): Promise<Response> {
    // A handler on this machine ignores the signal.
    const send = abandonOnAbort((signal) => this.#options.send(id, call, request, signal))
    const timeout = AbortSignal.timeout(call.timeoutMs)
    return send(timeout).catch((error: unknown) => {
      throw timeout.aborted ? new Error('it does not answer') : error
    })
  }
}
