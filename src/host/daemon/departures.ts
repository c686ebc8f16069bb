/**
 * Runs the steps of a command that takes a machine out of service: the vetoes and the check of its data, the drain, the
 * copying of its data, and then the command itself (rules 31 and 33 of docs/protocol.md).
 */

import type { NodeId } from '../../core/base/ids.ts'
import {
  type DataOverrides,
  type DepartureDecision,
  decideDeparture,
} from '../../core/membership/departure-data.ts'
import type { DrainMode } from '../../core/membership/drain-mode.ts'
import { type DepartureKind, departureKindOf } from '../../core/membership/vetoes.ts'
import { acceptedAnswer, type Command, type CommandAnswer, refusedAnswer } from '../../core/plan/commands.ts'
import { memberOf } from '../../core/plan/plan.ts'
import type { ApiIssuer, DepartureOptions } from '../api/request-schemas.ts'
import { askAboutData, type DataReport, type DataRequest } from '../departure/data-call.ts'
import { uncheckedData } from '../departure/data-saver.ts'
import { type DrainCaller, drainThenExecute, signedRequest } from '../departure/drain-first.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import type { Feature } from './feature.ts'
import { refusalToLeave, sendThroughFeatures } from './vetoes.ts'

type DeparturesDriver = Pick<
  CoreDriver,
  'status' | 'plan' | 'targetsOf' | 'command' | 'previewDeparture' | 'mayDrainForReset'
>

interface LeavingMachine extends DataOverrides {
  readonly kind: DepartureKind
  readonly node: NodeId
}

interface DataDecision extends DepartureDecision {
  /** The IDs of the machines whose data was not copied, because they were unreachable. */
  readonly unreachable?: readonly string[]
}

/** How long a request waits while data is copied. After a drain of a minute, it ends before the client's timeout. */
const SAVE_WAIT_TIMEOUT_MS: Readonly<Record<DrainMode, number>> = { poll: 0, wait: 40_000, skip: 40_000 }

const NO_DATA: DepartureDecision = { refusal: null, notes: [] }

export class Departures {
  readonly #features: readonly Feature[]
  readonly #self: NodeId
  readonly #driver: DeparturesDriver
  readonly #cluster: DrainCaller
  /** The results for machines whose command still waits for the data of a second machine. */
  readonly #saved = new Map<NodeId, { readonly purpose: string; readonly report: DataReport }>()

  constructor(features: readonly Feature[], self: NodeId, driver: DeparturesDriver, ask: QueryPeer) {
    this.#features = features
    this.#self = self
    this.#driver = driver
    this.#cluster = { status: driver.status, ask, lastRequests: new Map() }
  }

  /** Checks whether a machine may leave, and says what becomes of its data. It changes nothing. */
  async check(leaving: LeavingMachine): Promise<CommandAnswer & { readonly effects: string[] }> {
    const [veto, { refusal, notes }] = await Promise.all([
      this.#veto(leaving),
      this.#decide(leaving, 'preview', null),
    ])
    const answer =
      veto ?? refusal ?? acceptedAnswer('the safety checks allow this machine to leave the cluster')
    return { ...answer, effects: [...notes] }
  }

  /** Submits any cluster command. */
  submitCommand(
    command: Command,
    { drain = 'wait', acceptDataLoss, ...issuer }: ApiIssuer,
  ): Promise<CommandAnswer> {
    const send = (): Promise<CommandAnswer> =>
      sendThroughFeatures(this.#features, this.#driver, command, issuer)
    const kind = departureKindOf(command, issuer.why)
    const [node] = this.#driver.targetsOf(command)
    if (kind === null || node === undefined) return send()

    const { operator, basis, allowUnchecked } = issuer
    const leaving = { kind, node, allowUnchecked, acceptDataLoss }
    const signed = signedRequest(command, operator)
    const preview = this.#driver.previewDeparture({ command, origin: this.#self, operator, basis })
    // An agent that takes over the machine's name loses its own Node, and with it the volumes under its former name.
    const renamed = preview.machines
      .filter(({ id }) => id !== node)
      .map(({ id }) => ({ ...leaving, kind: 'replace' as const, node: id }))

    // Copy no data for a command that will be refused.
    const saveAll = (drainId: string): Promise<DataDecision> =>
      this.#save([leaving, ...renamed], drain, (id) =>
        preview.machines.some((machine) => machine.id === id) ? { drain: drainId, signed } : null,
      )

    return drainThenExecute(this.#cluster, {
      ...preview,
      ...(!this.#servesClients() && { machines: [] }),
      mode: drain,
      signed,
      veto: () => this.#refusalBeforeDrain(leaving),
      execute: async (drainId) => {
        const decision = await saveAll(drainId)
        // Why the plan refuses the command is more useful than an objection about data.
        return (decision.refusal && preview.refusal) ?? (await this.#execute(leaving, decision, send))
      },
    })
  }

  /** Takes this machine out of service, and then calls `execute` to reset it. */
  reset(
    { drain = 'wait', ...overrides }: DepartureOptions,
    execute: () => Promise<CommandAnswer>,
  ): Promise<CommandAnswer> {
    const leaving = { ...overrides, kind: 'reset', node: this.#self } as const
    const mayDrain = this.#servesClients() && this.#driver.mayDrainForReset()
    const members = mayDrain ? (this.#driver.plan()?.members ?? []) : []
    return drainThenExecute(this.#cluster, {
      machines: members.filter(({ id }) => id === this.#self),
      busyAnswer: null,
      mode: drain,
      signed: null,
      veto: () => this.#refusalBeforeDrain(leaving),
      execute: async (drainId) => {
        const decision = await this.#save([leaving], drain, () => ({ drain: drainId, signed: null }))
        return await this.#execute(leaving, decision, execute)
      },
    })
  }

  /** Without Kubernetes or a shared address, a machine has nothing to drain. */
  #servesClients(): boolean {
    const settings = this.#driver.plan()?.settings
    return settings !== undefined && (settings.k3s !== null || settings.address !== undefined)
  }

  async #refusalBeforeDrain(leaving: LeavingMachine): Promise<CommandAnswer | null> {
    const { effects: _, ...answer } = await this.check(leaving)
    return answer.ok ? null : answer
  }

  /** Has the machines' data saved, one machine after the other. Returns a `copying` refusal if that needs more time. */
  async #save(
    machines: readonly LeavingMachine[],
    mode: DrainMode,
    requestFor: (node: NodeId) => DataRequest['save'],
  ): Promise<DataDecision> {
    const deadline = performance.now() + SAVE_WAIT_TIMEOUT_MS[mode]
    const notes: string[] = []
    const unreachable: string[] = []
    let refusal: CommandAnswer | null = null

    for (const leaving of machines) {
      let decision: DataDecision
      do decision = await this.#decide(leaving, 'final', requestFor(leaving.node))
      while (decision.refusal?.copying && performance.now() < deadline)
      if (decision.refusal?.copying) return decision

      notes.push(...decision.notes)
      unreachable.push(...(decision.unreachable ?? []))
      refusal = decision.refusal
      if (refusal !== null) break
    }

    for (const { node } of machines) this.#saved.delete(node)
    return { refusal, notes, unreachable }
  }

  async #execute(
    leaving: LeavingMachine,
    { refusal, notes, unreachable = [] }: DataDecision,
    execute: () => Promise<CommandAnswer>,
  ): Promise<CommandAnswer> {
    const answer =
      refusal ?? (await this.#veto(leaving)) ?? this.#refusalIfReturned(unreachable) ?? (await execute())
    return answer.ok ? { ...answer, message: [answer.message, ...notes].join('; ') } : answer
  }

  /** A machine that has returned since the check of its data must be drained, and have its data copied. */
  #refusalIfReturned(unreachable: readonly string[]): CommandAnswer | null {
    const machine = this.#driver.status().nodes.find(({ id, alive }) => alive && unreachable.includes(id))
    if (machine === undefined) return null
    const message = `${machine.name} was unreachable during the check of its data, but may be back; nothing was changed`
    return refusedAnswer(message, 'run the command again', true)
  }

  async #veto({ kind, node, allowUnchecked, acceptDataLoss }: LeavingMachine): Promise<CommandAnswer | null> {
    if (kind === 'demote' || kind === 'revoke') return null
    return await refusalToLeave(this.#features, { kind, node }, allowUnchecked || acceptDataLoss)
  }

  async #decide(
    leaving: LeavingMachine,
    stage: 'preview' | 'final',
    save: DataRequest['save'],
  ): Promise<DataDecision> {
    const { kind, node } = leaving
    const name = this.#nameIfHasData(leaving)
    if (name === null) return NO_DATA

    const purpose = save && `${kind} ${save.drain}`
    const saved = this.#saved.get(node)
    const report =
      saved?.purpose === purpose ? saved.report : await askAboutData(this.#cluster, { kind, node, save })
    if (purpose !== null && report?.state === 'ended') this.#saved.set(node, { purpose, report })
    if (report?.state === 'running') {
      const answer = refusedAnswer(`muster is ${report.progress}`, 'repeat the request', true)
      return { refusal: { ...answer, draining: true, copying: true }, notes: [] }
    }

    const data = report?.data ?? [uncheckedData(name, 'no server answers')]
    const isReachable = report?.isReachable ?? kind !== 'revoke'
    const decision = decideDeparture({ kind, name, isReachable }, data, leaving, stage)
    return { ...decision, unreachable: isReachable ? [] : [node] }
  }

  /** Returns the machine's name, or null if the data that the cluster knows under that name is not at stake. */
  #nameIfHasData({ kind, node }: LeavingMachine): string | null {
    const plan = this.#driver.plan()
    if (plan === null) return null

    // A blocked machine may be a copy of another one's disk. The cluster's data is then on that other machine.
    if (kind === 'reset' && this.#driver.status().self.stage === 'blocked') return null

    // The command repeats one that is already being carried out.
    const lock = plan.act
    if (lock?.kind === 'remove' && lock.node === node && (lock.why !== 'demoted' || kind === 'demote'))
      return null
    return memberOf(plan, node)?.name ?? null
  }
}
