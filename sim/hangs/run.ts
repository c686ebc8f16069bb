/**
 * Checks rule 37. Four machines with skewed clocks run the production decisions about heartbeats, withdrawals and
 * restarts, while k3s hangs, slows down or fails to start, daemons crash, and machines lose power. Kubernetes is a
 * model whose API always answers, and time passes in steps of one second.
 */
import { type HeartbeatWindow, heartbeatWindow } from '../../src/core/failover/heartbeat-window.ts'
import { type StalledPod, stalledPodAction } from '../../src/core/failover/stalled-pods.ts'
import { HangWatch } from '../../src/host/distribution/kubernetes/hang-watch.ts'
import { type Random, randomFrom } from '../engine/random.ts'

const RUN_S = 1_500
/** How long a machine takes to report a stall, and the leader to mark a machine as failed. */
const NOTICE_S = 12
const NODE_GRACE_S = 50
const WINDOW_MS = 330_000
const OUTAGE_MAX_S = 15
/** The clocks run up to 5% fast or slow. */
const SKEW = 0.05

export const DECISIONS = {
  heartbeatWindow,
  stalledPodAction,
  createWatch: (): Pick<HangWatch, 'judge'> => new HangWatch(),
}

interface Machine {
  readonly name: string
  readonly clockRate: number
  k3s: 'works' | 'frozen' | 'slow' | 'starting' | 'off'
  /** When k3s stopped working, and when its present state ends by itself. */
  downSince: number
  until: number
  lease: number
  heartbeatAt: number
  daemon: { startedAt: number; window: HeartbeatWindow | null; watch: Pick<HangWatch, 'judge'> }
}

interface Pod extends Omit<StalledPod, 'state'> {
  readonly service: string
  readonly machine: Machine
  state: StalledPod['state']
}

/** Runs one seed, and returns how often each event happened. Throws if the rule is violated. */
export function runHangs(seed: number, decisions = DECISIONS): Map<string, number> {
  const world = new HangWorld(randomFrom(seed, 'hangs'), decisions)
  for (let now = 0; now < RUN_S; now++) {
    const violation = world.step(now)
    if (violation !== null) throw new Error(`seed ${seed}: rule 37 broke after ${now} s: ${violation}`)
  }
  return world.counts
}

class HangWorld {
  readonly counts = new Map<string, number>()
  readonly #random: Random
  readonly #decisions: typeof DECISIONS
  readonly #machines: Machine[]
  readonly #pods: Pod[]
  /** Since when each bad condition has lasted. */
  readonly #badSince = new Map<string, number>()
  #violation: string | null = null
  #now = 0

  constructor(random: Random, decisions: typeof DECISIONS) {
    this.#random = random
    this.#decisions = decisions
    this.#machines = ['a', 'b', 'c', 'd'].map((name) => ({
      name,
      clockRate: 1 + (SKEW * random.between(-100, 100)) / 100,
      k3s: 'works',
      downSince: 0,
      until: 0,
      lease: 0,
      heartbeatAt: 0,
      daemon: this.#newDaemon(),
    }))

    const app = (kind: Pod['kind'], replicas: number): Pod[] =>
      random
        .shuffled(this.#machines)
        .slice(0, replicas)
        .map((machine) => {
          const node = machine.name
          return { uid: `${kind}-${node}`, service: kind, kind, node, machine, state: 'ready' }
        })
    this.#pods = [...app('ingress', 2), ...app('replica', random.between(1, 3)), ...app('other', 1)]
  }

  step(now: number): string | null {
    this.#now = now
    this.#injectFault()
    for (const machine of this.#machines) {
      this.#runKubelet(machine)
      if (machine.k3s !== 'off') this.#runDaemon(machine)
    }
    if (now % 2 === 0) this.#runLeader()
    this.#check()
    return this.#violation
  }

  #injectFault(): void {
    const random = this.#random
    const machine = random.pick(this.#machines)
    if (random.perMille(3)) {
      machine.daemon = this.#newDaemon()
      this.#count('daemon crashes')
    }
    if (!random.perMille(12) || machine.k3s !== 'works') return

    machine.k3s = random.pick(['frozen', 'slow', 'off'])
    machine.downSince = this.#now
    machine.until = this.#now + random.pick([5, 30, 100, 600])
    this.#count(machine.k3s)
  }

  #runKubelet(machine: Machine): void {
    if (machine.k3s !== 'works' && this.#now < machine.until) return
    if (machine.k3s === 'off') machine.daemon = this.#newDaemon()

    machine.k3s = 'works'
    machine.lease += 1
    machine.heartbeatAt = this.#now
    for (const pod of this.#pods) if (pod.machine === machine) pod.state = 'ready'
  }

  #runDaemon(machine: Machine): void {
    const { daemon, k3s } = machine
    const clock = this.#now * 1_000 * machine.clockRate
    const isNoticed = this.#isNoticed(machine)
    if (isNoticed && this.#isNodeReady(machine)) {
      daemon.window = this.#decisions.heartbeatWindow(daemon.window, String(machine.lease), clock + WINDOW_MS)
      if (clock < daemon.window.until) machine.heartbeatAt = this.#now
    }

    const slowTicks = this.#random.perMille(500) ? null : this.#now
    const sample = {
      isUnresponsive: isNoticed && k3s !== 'starting',
      idleCpuTicks: k3s === 'frozen' ? 0 : slowTicks,
      unreachableMachines: this.#lost().map(({ name }) => name),
    }
    if (daemon.watch.judge(sample, clock) === null) return

    const isEarly = this.#now - machine.downSince < 180 / (1 + SKEW)
    if (isEarly && k3s !== 'frozen') this.#violation = `the ${k3s} k3s of ${machine.name} is restarted early`
    this.#count(isEarly ? 'early restarts' : 'restarts')
    machine.k3s = 'starting'
    machine.until = this.#now + this.#random.pick([10, 30, 900])
  }

  #runLeader(): void {
    const lost = this.#lost()
    const stalled = this.#machines
      .filter((machine) => machine.k3s !== 'off' && this.#isNoticed(machine))
      .map(({ name, downSince }) => ({
        name,
        hasMissedFailure: lost.some((one) => one.downSince >= downSince),
      }))
    const spec = { stalled, lost: lost.map(({ name }) => ({ name, address: name, hostName: null })) }

    const endpoints = this.#pods.map((pod) => ({ ...pod, podUid: pod.uid, isServing: this.#isServing(pod) }))
    for (const pod of this.#pods.filter(({ machine }) => this.#isNodeReady(machine))) {
      const action = this.#decisions.stalledPodAction(pod, endpoints, spec)
      if (action === 'leave') continue
      pod.state = action === 'withdraw' ? 'withdrawn' : 'ready'
      this.#count(action)
    }
  }

  #check(): void {
    for (const machine of this.#machines) {
      const { name, k3s, downSince, daemon } = machine
      const limitS = k3s === 'off' ? 0 : NOTICE_S + WINDOW_MS / 1_000 / (1 - SKEW)
      const isOverdue = machine.heartbeatAt > Math.max(downSince, daemon.startedAt) + limitS
      if (k3s !== 'works' && isOverdue) this.#violation = `the Node of ${name} is kept ready for too long`
      if (k3s !== 'off' && this.#now - downSince < 300 && !this.#isNodeReady(machine)) {
        this.#violation = `the Node of ${name} is not kept ready`
      }
    }

    const usablePods = this.#pods.filter(({ machine }) => machine.k3s !== 'off' && this.#isNodeReady(machine))
    for (const pod of this.#pods) {
      const siblings = usablePods.filter(({ service }) => service === pod.service)
      const isUsable = siblings.includes(pod)
      this.#limit(`${pod.uid} works, but its Service is empty`, isUsable && !siblings.some(this.#isServing))

      const isOutdated = pod.kind === 'ingress' && isUsable && pod.machine.k3s !== 'works'
      const hasAlternative = siblings.some(({ machine }) => machine.k3s === 'works')
      this.#limit(`${pod.uid} serves outdated routes`, isOutdated && hasAlternative && this.#isServing(pod))
    }
  }

  /** Reports a violation if a bad condition lasts for longer than an app may be down. */
  #limit(condition: string, isBad: boolean): void {
    if (!isBad) return void this.#badSince.delete(condition)
    const since = this.#badSince.get(condition) ?? this.#now
    this.#badSince.set(condition, since)
    if (this.#now - since > OUTAGE_MAX_S) this.#violation = condition
  }

  readonly #isServing = (pod: Pod): boolean => pod.state === 'ready' && this.#isNodeReady(pod.machine)

  #isNodeReady({ heartbeatAt }: Machine): boolean {
    return this.#now - heartbeatAt < NODE_GRACE_S
  }

  #isNoticed({ k3s, downSince }: Machine): boolean {
    return k3s !== 'works' && this.#now >= downSince + NOTICE_S
  }

  #lost(): Machine[] {
    return this.#machines.filter((machine) => machine.k3s === 'off' && this.#isNoticed(machine))
  }

  #newDaemon(): Machine['daemon'] {
    return { startedAt: this.#now, window: null, watch: this.#decisions.createWatch() }
  }

  #count(event: string): void {
    this.counts.set(event, (this.counts.get(event) ?? 0) + 1)
  }
}
