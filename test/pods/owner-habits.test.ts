/**
 * Common Kubernetes practices that get in muster's way, on a server and an agent. Each test checks what muster says,
 * applies the remedy that it names, and checks that the remedy works.
 */
import { afterAll, beforeAll, expect, it } from 'vitest'
import { EXAMPLE_APP, supplyAddOns, WITH_ADD_ONS, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import { type LabHost, outputOf } from '../../lab/machines/host.ts'
import { until } from '../../lab/machines/until.ts'
import { type Cluster, createCluster, logged, startAll } from '../e2e/cluster.ts'
import { serversOf } from '../k3s/clusters.ts'
import { TIMEOUT_MS } from '../k3s/machines.ts'
import { describeNeeds, testedK3s } from '../k3s/tested-program.ts'

const SOON = { timeout: TIMEOUT_MS, interval: 3_000 }
const IMAGE = /image: (\S+)/.exec(EXAMPLE_APP)?.[1]

/** The pod runs until the file `/tmp/finish` exists in it. */
function podSpec(preferred: LabHost): object {
  const matchExpressions = [{ key: 'kubernetes.io/hostname', operator: 'In', values: [preferred.name] }]
  const command = ['busybox', 'sh', '-c', 'until [ -e /tmp/finish ]; do busybox sleep 1; done']
  return {
    terminationGracePeriodSeconds: 1,
    affinity: {
      nodeAffinity: {
        preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 100, preference: { matchExpressions } }],
      },
    },
    containers: [{ name: 'main', image: IMAGE, command, resources: { requests: { memory: '64Mi' } } }],
  }
}

const appWithNamespace = (name: string, host: LabHost): string => `
apiVersion: v1
kind: Namespace
metadata: {name: ${name}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: budget, namespace: ${name}}
spec: {hard: {requests.memory: 100Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ${name}, namespace: ${name}}
spec:
  selector: {matchLabels: {app: ${name}}}
  template:
    metadata: {labels: {app: ${name}}}
    spec: ${JSON.stringify(podSpec(host))}
---
apiVersion: v1
kind: Service
metadata: {name: ${name}, namespace: ${name}}
spec: {selector: {app: ${name}}, ports: [{port: 80}]}
`

const job = (name: string, host: LabHost, moreSpec = ''): string => `
apiVersion: batch/v1
kind: Job
metadata: {name: ${name}, namespace: default}
spec:
  backoffLimit: 0
  template:
    spec: ${JSON.stringify({ ...podSpec(host), restartPolicy: 'Never' })}
  ${moreSpec}
`

/** The two protections that docs/rollouts.md suggests for a Job. */
const IGNORE_DISRUPTIONS =
  'podFailurePolicy: {rules: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]}'
const budgetFor = (jobName: string): string => `
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: ${jobName}, namespace: default}
spec: {minAvailable: 1, selector: {matchLabels: {job-name: ${jobName}}}}
`

const UNAVAILABLE_API = `
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.absent.example.com}
spec:
  group: absent.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: default, name: absent}
`

const policyAgainstNodeName = (exemption: string): string => `
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-node-name}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
    - expression: "!has(object.spec.nodeName) || ${exemption}"
      message: pods must not set nodeName
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-node-name}
spec: {policyName: no-node-name, validationActions: [Deny]}
`

/** Returns the command that a message quotes in backticks. */
function quotedCommand(message: string, start: string): string {
  const command = [...message.matchAll(/`([^`]+)`/g)].find(([, quoted]) => quoted?.startsWith(start))?.[1]
  return command ?? expect.fail(`no command starts with "${start}" in: ${message}`)
}

describeNeeds(['containerd', 'images'], 'muster names the cause, and its remedy works, for', () => {
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost

  const runOnServer = (script: string, input = '') =>
    server.exec(['sh', '-ec', `kubectl() { "$0" kubectl "$@"; }; ${script}`, testedK3s.binary ?? ''], {
      input,
      timeoutMs: TIMEOUT_MS,
    })
  const shell = (script: string, input = ''): Promise<string> => outputOf(runOnServer(script, input))

  /** Returns all output on one line, because muster wraps long lines. */
  async function muster(line: string, input = '', host = server, code = 0): Promise<string> {
    const { exitCode, stdout, stderr } = await host.muster(line.split(' '), { input, timeoutMs: TIMEOUT_MS })
    expect(exitCode, `${stdout}${stderr}`).toBe(code)
    return `${stderr} ${stdout}`.replaceAll(/\s+/g, ' ')
  }
  const applyApp = (name: string, manifest: string) => muster(`app apply - --name ${name} --yes`, manifest)
  const statusOn = async (host: LabHost): Promise<string> =>
    (await host.muster(['status'])).stdout.replaceAll(/\s+/g, ' ')

  async function untilStatusHas(pattern: RegExp, host = server): Promise<string> {
    let status = ''
    const read = async (): Promise<string> => {
      status = await statusOn(host)
      return status
    }
    await expect.poll(read, SOON).toMatch(pattern)
    return status
  }

  async function untilRunningOn(host: LabHost, label: string): Promise<void> {
    const list = `kubectl get pods -A -l ${label} --field-selector=status.phase=Running -o 'jsonpath={..nodeName}'`
    await expect.poll(async () => (await shell(list)).trim(), SOON).toBe(host.name)
  }

  const untilSchedulable = () =>
    until(
      'both Nodes are schedulable',
      async () => !(await shell('kubectl get nodes -o json')).includes('"taints"'),
      { timeoutMs: SOON.timeout, everyMs: SOON.interval },
    )

  beforeAll(async () => {
    cluster = await createCluster({
      name: 'k3s-habits',
      hosts: 2,
      distribution: 'k3s',
      ownDirectories: ['/etc', '/var/lib', '/var/log'],
      more: { servers: 1 },
      settings: {
        bin: testedK3s.binary,
        args: WITH_ADD_ONS,
        agent: { args: WITH_ADD_ONS.filter((flag) => flag !== WITHOUT_METRICS) },
      },
    })
    const { hosts } = cluster.lab
    await supplyAddOns(cluster.lab, testedK3s.images ?? '')
    await startAll(hosts)
    server = (await serversOf(cluster, hosts))[0]?.host ?? cluster.host(1)
    agent = cluster.host(server === cluster.host(1) ? 2 : 1)
    await untilSchedulable()
    await muster('app apply - --name shop --wait --timeout 15m', EXAMPLE_APP)
  })
  afterAll(() => cluster?.lab.destroy())

  it('a firewall rule that stops a server from forwarding', async () => {
    const countFailures = async (host: LabHost): Promise<number> => {
      const script = `for n in $(seq 12); do curl -fs -m 3 -o /dev/null http://${host.address}/ || echo failed; done`
      return (
        (await agent.exec(['sh', '-c', script], { timeoutMs: TIMEOUT_MS })).stdout.match(/failed/g)?.length ??
        0
      )
    }
    await expect.poll(() => countFailures(agent), SOON).toBe(0)

    // The lab's machines have no iptables, but an owner who writes such a rule does.
    await shell(
      'for name in iptables iptables-save; do ln -sf /usr/sbin/xtables-nft-multi /etc/alternatives/$name; done',
    )
    await shell('iptables -I FORWARD -j REJECT')
    expect(await countFailures(agent)).toBeGreaterThan(0)
    const namesRule = /blocks forwarding for pods .* with the rule "-A FORWARD -j REJECT/
    await untilStatusHas(namesRule, agent)
    await shell(quotedCommand(await untilStatusHas(namesRule), 'kubectl drain'))
    await expect.poll(() => countFailures(agent), SOON).toBe(0)

    await shell(quotedCommand(await untilStatusHas(namesRule), 'iptables'))
    await shell(`kubectl uncordon ${server.name}`)
    await expect.poll(() => countFailures(server), SOON).toBe(0)
    await expect.poll(() => statusOn(server), SOON).not.toMatch(/blocks forwarding|does not answer/)
  })

  it('a Job that a drain has ended', async () => {
    const drainServer = () => muster('run --drain --accept-downtime --yes -- true')
    await untilSchedulable()
    await applyApp('import', job('import', server))
    await untilRunningOn(server, 'job-name=import')

    await drainServer()
    expect(JSON.stringify(logged(server, 'drain.app-at-risk'))).toContain('interrupts the Job default/import')
    const status = await untilStatusHas(/Job default\/import has failed: it has no retries left/)

    await untilSchedulable()
    await shell(quotedCommand(status, 'kubectl -n default delete job'))
    await applyApp('import', job('import', server))
    await untilRunningOn(server, 'job-name=import')
    await expect.poll(() => statusOn(server), SOON).not.toContain('default/import has failed')
    await muster('app remove import --yes')

    const protectedJobs = [
      job('retried', server, IGNORE_DISRUPTIONS),
      job('awaited', server),
      budgetFor('awaited'),
    ]
    await applyApp('protected', protectedJobs.join('---'))
    await untilRunningOn(server, 'job-name=retried')
    await untilRunningOn(server, 'job-name=awaited')
    const finishJobs = async (): Promise<void> => {
      await untilRunningOn(agent, 'job-name=retried')
      for (const name of ['awaited', 'retried'])
        await runOnServer(`kubectl exec job/${name} -- busybox touch /tmp/finish`)
    }
    await Promise.all([drainServer(), finishJobs()])
    await shell('kubectl wait --for=condition=Complete --timeout=5m job/awaited job/retried')
  })

  it('an admission policy that disables the serving checks', async () => {
    const rollOut = async (): Promise<string> => {
      await muster('run --all --accept-downtime --yes -- true')
      await muster('rollout status --watch')
      return await muster('rollout status')
    }
    const isAdmitted = async (name: string): Promise<boolean> => {
      const overrides = JSON.stringify({ spec: { nodeName: server.name } })
      const script = `kubectl -n kube-system run ${name} --image=${IMAGE} --dry-run=server --overrides='${overrides}'`
      return (await runOnServer(script)).exitCode === 0
    }

    await shell('kubectl apply -f -', policyAgainstNodeName('false'))
    await expect.poll(() => isAdmitted('muster-check-1'), SOON).toBe(false)
    expect(await rollOut()).toMatch(
      /checks skipped .*'no-node-name'.*pods must not set nodeName; exempt the pods muster-check-\* in kube-system/,
    )

    const exemption = "request.namespace == 'kube-system' && object.metadata.name.startsWith('muster-check-')"
    await shell('kubectl apply -f -', policyAgainstNodeName(exemption))
    await expect.poll(() => isAdmitted('muster-check-1'), SOON).toBe(true)
    expect(await isAdmitted('other')).toBe(false)
    expect(await rollOut()).not.toContain('failed before the change')
  })

  it('a namespace that stays after `app remove`', async () => {
    const notes = appWithNamespace('notes', server)
    await applyApp('notes', notes)
    await shell('kubectl apply -f -', UNAVAILABLE_API)
    await expect.poll(() => shell('kubectl get apiservices'), SOON).toMatch(/absent\S+ +\S+ +False/)

    const output = await muster('app remove notes --yes', '', server, 1)
    expect(output).toMatch(/NamespaceDeletionDiscoveryFailure: .*absent\.example\.com\/v1/)
    expect(output).toContain('notes is removed, except for the namespace notes')

    const apiServices = await shell(quotedCommand(output, 'kubectl get apiservices'))
    await shell(`kubectl delete apiservice ${/^(\S+) +\S+ +False/m.exec(apiServices)?.[1]}`)
    await expect.poll(() => shell('kubectl get namespaces'), SOON).not.toContain('notes')
    await applyApp('notes', notes)
    await untilRunningOn(server, 'app=notes')

    expect(await muster('app remove notes --yes')).toMatch(/notes is removed$/)
    expect(await shell('kubectl get namespaces')).not.toContain('notes')
  })

  it('a quota that blocks the replacement of a failed machine’s pod', async () => {
    await untilSchedulable()
    await muster('app apply - --name till --wait', appWithNamespace('till', agent))
    await untilRunningOn(agent, 'app=till')

    await cluster.lab.powerOff(agent)
    const status = await untilStatusHas(
      /till\/till, 0 of 1: its old pod on \S+ uses up the ResourceQuota budget/,
    )
    await shell(quotedCommand(status, 'kubectl -n till delete pod'))

    await untilRunningOn(server, 'app=till')
    await expect.poll(() => statusOn(server), SOON).not.toContain('till/till, 0 of 1')
  })
})
