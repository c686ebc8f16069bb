/**
 * Runs steps against a cluster with the ledger app. After each step, the operator brings all machines and the app back
 * as the manual says, and the oracle judges the volume and its backups. A refused command is not a failure.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Random, randomFrom } from '../../../sim/engine/random.ts'
import type { LabHost } from '../../machines/host.ts'
import { WaitTimeoutError } from '../../machines/until.ts'
import type { LabView } from '../../machines/view.ts'
import { hintsFor, isHealthy, isIdle } from '../clean-up.ts'
import { isMember, perform, pinnedToken, recordLoss, replaceFormerSelf, untilUnreachable } from './actions.ts'
import { APP, CLAIM, MANIFEST } from './app.ts'
import { Audit } from './audit.ts'
import { type Scene, selfOf } from './scene.ts'
import { Session, TIMEOUT_MS } from './session.ts'
import type { LedgerSite } from './site.ts'
import { type Action, type LedgerStep, ledgerStepText, needsThreeServers, type Role } from './steps.ts'

/** How long a command, and then the work that it has started, may wait for a machine that is off. */
const OUTAGE_MS = 90_000
/** The latest moment of a power cut after a command has started. */
const CUT_WITHIN_MS = 8_000
/** How long the volume must lack its directory before the operator restores it. muster may find it meanwhile. */
const MISSING_MS = 30_000
/** The number of steps that may begin without the app, before the operator brings it back. */
const STEPS_WITHOUT_APP = 2

export class LedgerOperator {
  /** The actions whose commands have succeeded. */
  readonly succeeded: Action[] = []
  readonly session: Session
  readonly #audit: Audit
  readonly #random: Random
  readonly #snapshots: string[] = []
  #isInstalled = false

  /** @param seed decides what the steps leave open, such as the target of a move */
  constructor(site: LedgerSite, seed: number, onLine: (line: string) => void) {
    this.session = new Session(site, onLine)
    this.#audit = new Audit(this.session)
    this.#random = randomFrom(seed, 'ledger choices')
  }

  /** @throws Violation at the first loss */
  async runSteps(steps: readonly LedgerStep[]): Promise<void> {
    try {
      await this.#install()
      let stepsWithoutApp = 0
      for (const [index, step] of steps.entries()) {
        stepsWithoutApp = this.#isInstalled ? 0 : stepsWithoutApp + 1
        if (stepsWithoutApp > STEPS_WITHOUT_APP && step.action !== 'app-rollback') await this.#bringAppBack()
        this.session.transcript.note(`=== ${index + 1}. ${ledgerStepText(step)}`)
        if (await this.#runStep(step)) this.succeeded.push(step.action)
      }
      await this.#bringAppBack()
      await this.#readHistory()
    } finally {
      this.session.close()
    }
  }

  async #install(): Promise<void> {
    const { session } = this
    await this.#untilHealthy()
    const file = session.site.lab.share(`${APP}.yaml`, MANIFEST)
    await session.until('the app is applied', async () => {
      return (await session.type(await session.server(), ['app', 'apply', file, '--yes'])).exitCode === 0
    })
    await this.#settle()
    for (const action of ['volume-save', 'snapshot-save'] as const)
      await session.until(action, async () => perform(action, await this.#scene({ action })))
    await this.#audit.checkBackups()
  }

  async #bringAppBack(): Promise<void> {
    if (!this.#isInstalled) await this.#runStep({ action: 'app-rollback' })
    if (!this.#isInstalled) throw new Error('`app rollback` does not bring the app back')
  }

  async #readHistory(): Promise<void> {
    for (const backup of this.#audit.retainedBackups()) {
      const isRead = await this.#audit.download(await this.session.server(), backup)
      this.session.check(isRead ? [] : [`the backup ${backup.flags.join(' ')} is listed, but cannot be read`])
    }
  }

  async #runStep(step: LedgerStep): Promise<boolean> {
    const { session } = this
    if (needsThreeServers(step)) await this.#promoteThirdServer()
    const scene = await this.#scene(step)

    const hasSucceeded =
      scene.victim === undefined
        ? await perform(step.action, scene)
        : await this.#performWithOutage(step, scene, scene.victim)
    await this.#restoreMachines(step, scene, hasSucceeded)

    // The help says to repeat these commands after an interruption.
    if (!hasSucceeded && scene.victim !== undefined && step.action.startsWith('app-')) {
      await this.#untilHealthy()
      await perform(step.action, { ...scene, timeoutMs: TIMEOUT_MS })
    }

    await this.#settle()
    await this.#audit.checkBackups()
    session.checkDaemonLogs()
    return hasSucceeded
  }

  /** Finds the machines that have the step's roles. `victim` is the machine that loses its power. */
  async #scene({ target: role, outage }: LedgerStep): Promise<Scene & { victim: LabHost | undefined }> {
    const { session } = this
    const { hosts } = session.site
    const view = await session.until('all machines answer', (seen) => seen.size === hosts.length && seen)

    const volume = session.writer ?? this.#random.pick(hosts)
    const rest = this.#random.shuffled(hosts.filter((host) => host !== volume))
    const lacksBackup = (host: LabHost): number =>
      Number(!this.#audit.backupPlaces.includes(selfOf({ view }, host).name))
    const [backup = volume, , other = volume] = rest.toSorted((a, b) => lacksBackup(a) - lacksBackup(b))
    const [agent = other] = session.hostsWhere(view, ({ self }) => self.role === 'agent')
    const cast: Record<Role, LabHost> = { volume, backup, other, agent }

    const target = role === undefined ? this.#random.pick(rest) : cast[role]
    const victim = outage && cast[outage.role]
    return {
      session,
      audit: this.#audit,
      random: this.#random,
      view,
      terminal: await session.server([target, victim]),
      target,
      victim,
      isInstalled: this.#isInstalled,
      snapshots: this.#snapshots,
      timeoutMs: victim === undefined ? TIMEOUT_MS : OUTAGE_MS,
    }
  }

  async #performWithOutage({ action, outage }: LedgerStep, scene: Scene, victim: LabHost): Promise<boolean> {
    const { session } = this
    const cutPower = async (afterMs: number): Promise<void> => {
      await sleep(afterMs)
      session.transcript.note(`${victim.name} loses its power`)
      await session.cutPower(victim)
    }

    if (outage?.kind === 'off') {
      await cutPower(0)
      await untilUnreachable(scene, victim)
    }
    const cut = outage?.kind === 'cut' ? cutPower(this.#random.below(CUT_WITHIN_MS)) : null
    const [hasSucceeded] = await Promise.all([perform(action, scene), cut])

    await session.until('the other machines are idle', isIdle, OUTAGE_MS).catch((error: unknown) => {
      if (!(error instanceof WaitTimeoutError)) throw error
    })
    return hasSucceeded
  }

  /** Powers all machines on, and lets a machine that has left the cluster join again. */
  async #restoreMachines({ action }: LedgerStep, scene: Scene, hasSucceeded: boolean): Promise<void> {
    const { session } = this
    const { site } = session
    const { target } = scene
    const { id } = selfOf(scene, target)
    const isErasedAfterwards = ['node-remove', 'node-replace', 'destroy-and-remove'].includes(action)

    for (const host of site.hosts.filter((each) => each !== target || !isErasedAfterwards))
      await site.powerOn(host)

    if (isErasedAfterwards) {
      // An interrupted command may have removed the machine too.
      const hasLeft = hasSucceeded || isMember(scene, await site.view()) === false
      if (!hasLeft) return site.powerOn(target)

      await session.until(`${target.name} has left`, (view) => isMember(scene, view) === false)
      if (!site.isOn(target) && action !== 'destroy-and-remove') recordLoss(scene)
      session.transcript.note(`${target.name} is erased, and joins again`)
      await site.reinstall(target, await pinnedToken(session))
    } else if (action === 'reset') {
      // A power cut may have interrupted the command after the reset itself.
      await site.configure(target, await pinnedToken(session))
      await site.powerOff(target)
      await site.powerOn(target)
      const { self } = await session.until(`${target.name} answers`, (view) => view.get(target.index))
      if (self.id !== id) await replaceFormerSelf(scene)
    } else if (action === 'node-reset' && hasSucceeded) {
      await session.until(
        `${target.name} is a new machine`,
        (view) => (view.get(target.index)?.self.id ?? id) !== id,
      )
    }
  }

  async #promoteThirdServer(): Promise<void> {
    const { session } = this
    await session.until('there are three servers', async () => {
      const view = await this.#untilHealthy()
      const agents = session.hostsWhere(view, ({ self }) => self.role === 'agent')
      if (agents.length <= 1) return true
      const { name } = selfOf({ view }, this.#random.pick(agents))
      await session.type(await session.server(), ['node', 'promote', name, '--yes'])
      return false
    })
  }

  /** Waits until all machines are ready and agree that nothing is under way. It ends rollouts that have stopped. */
  #untilHealthy(): Promise<LabView> {
    const { session } = this
    const { hosts } = session.site
    return session.until('all machines are ready and idle', async (view) => {
      const statuses = [...view.values()]
      const isAgreed = new Set(statuses.map(({ cluster }) => cluster.planIndex)).size === 1
      if (isAgreed && isHealthy(view, hosts.length) && isIdle(view)) return view

      const isRolling = statuses.some(({ rollout, beside }) =>
        [rollout?.state, beside?.state].includes('running'),
      )
      for (const { words } of isRolling ? [] : hintsFor(view, false))
        await session.type(await session.server(), words)
      return false
    })
  }

  /** Waits until the cluster is healthy and the app writes, if it is installed. Then checks the volume. */
  async #settle(): Promise<void> {
    const { session } = this
    await this.#untilHealthy()
    this.#isInstalled = await this.#audit.isInstalled()
    if (!this.#isInstalled) return

    const { acknowledged } = session
    let missingSince: number | null = null
    const directory = await session.until('the app writes to its volume', async () => {
      const hasWritten = session.acknowledged > acknowledged + 1
      const volume = await this.#audit.volume()
      const isMissing = volume !== null && !volume.isBusy && volume.directory === null
      missingSince = isMissing ? (missingSince ?? performance.now()) : null

      // The manual prescribes this restore for a volume whose machine has left. It does not ask for older data.
      if (missingSince !== null && performance.now() - missingSince > MISSING_MS) {
        await session.type(await session.server(), ['volume', 'restore', CLAIM, '--yes'])
        missingSince = null
      }
      return hasWritten && volume?.isBusy === false && volume.directory
    })
    await this.#audit.checkSetAside()
    this.#audit.checkDirectory(directory)
  }
}
