import { expect, it, onTestFinished, vi } from 'vitest'
import { CRDS_PATH, ROLLOUT_CRD } from '../../../../src/features/rollout-resource/resource-definition.ts'
import {
  findClusterRebooters,
  watchClusterRebooters,
} from '../../../../src/host/os/rebooters/cluster-rebooters.ts'
import { watchRebooters } from '../../../../src/host/os/rebooters/rebooters.ts'
import { systemShell } from '../../../../src/host/os/shell.ts'
import { eventually } from '../../../eventually.ts'
import { ApiServerFake } from '../../../features/rollout-resource/api-server.ts'
import { readyStatus } from '../../api/fixtures.ts'

interface Pod {
  readonly image: string
  readonly command?: readonly string[]
}

const daemonSet = (name: string, ...containers: readonly Pod[]) => ({
  metadata: { name, namespace: 'kube-system' },
  spec: { template: { spec: { containers } } },
})

async function foundIn(groups: readonly string[], ...daemonSets: object[]): Promise<string[]> {
  const answers: Readonly<Record<string, object>> = {
    '/apis': { kind: 'APIGroupList', groups: groups.map((name) => ({ name, versions: [] })) },
    '/apis/apps/v1/daemonsets': { kind: 'DaemonSetList', items: daemonSets },
  }
  const found = await findClusterRebooters({ request: async (_, path) => JSON.stringify(answers[path]) })
  return found.map(({ unit }) => unit)
}

it('muster detects the Kairos operator and system-upgrade-controller, which both reboot nodes, by their Kubernetes API groups', async () => {
  expect(await foundIn(['apps', 'operator.kairos.io', 'upgrade.cattle.io'])).toEqual([
    'the Kairos operator',
    'system-upgrade-controller',
  ])
})

it('muster detects kured and the Flatcar update operator by their container image, whatever the DaemonSet’s name or the image’s registry', async () => {
  const found = await foundIn(
    ['apps'],
    daemonSet('reboots', { image: 'registry.shop.example:5000/mirror/kured:1.23.0@sha256:ab' }),
    daemonSet(
      'updates',
      { image: 'busybox' },
      { image: 'ghcr.io/flatcar/flatcar-linux-update-operator:v0.10.0' },
    ),
    daemonSet('svclb', { image: 'rancher/klipper-lb:v0.4.9' }),
    daemonSet('kured', { image: 'ghcr.io/kubereboot/kured-exporter' }),
  )
  expect(found).toEqual(['kube-system/reboots', 'kube-system/updates'])
})

it.each([
  ['is not', 'muster run', []],
  ['is', 'muster act run', ['kube-system/kured']],
])(
  'kured %s reported as a source of uncoordinated reboots if its reboot command uses `%s`',
  async (_, run, found) => {
    const command = ['/usr/bin/kured', `--reboot-command=${run} -- systemctl reboot`]
    expect(await foundIn([], daemonSet('kured', { image: 'kured', command }))).toEqual(found)
  },
)

it('the leader reports Kubernetes controllers and systemd services that reboot machines without asking muster, and suggests commands to disable them', async () => {
  await using api = await ApiServerFake.start()
  const { spec } = ROLLOUT_CRD
  const names = { plural: 'plans', singular: 'plan', kind: 'Plan', listKind: 'PlanList' }
  const plans = { ...ROLLOUT_CRD, metadata: { name: 'plans.upgrade.cattle.io' } }
  await api.request('POST', CRDS_PATH, {
    ...plans,
    spec: { ...spec, group: 'upgrade.cattle.io', names },
  })
  const kured = daemonSet('kured', { image: 'ghcr.io/kubereboot/kured:1.23.0' })
  await api.request('POST', '/apis/apps/v1/namespaces/kube-system/daemonsets', kured)

  const shell = {
    ...systemShell({ env: {}, markerDirectory: '/nowhere' }),
    read: async () => 'systemd\n',
    run: async (_: string, [, ...units]: readonly string[]) => ({
      exitCode: 0,
      stdout: units.map((unit) => (unit === 'locksmithd.service' ? 'active\n' : 'inactive\n')).join(''),
      stderr: '',
    }),
  }
  const watching = watchRebooters({ shell, mayDisable: false, log: () => undefined })
  try {
    const status = () => {
      const ready = readyStatus()
      const distribution = { ...ready.distribution, healthy: true }
      return { ...ready, cluster: { ...ready.cluster, leader: ready.self.id }, distribution }
    }
    const kubeconfig = async () => api.kubeconfig()
    watching.join({ distribution: () => ({ kind: 'k3s', index: 1 }), status, kubeconfig })
    await eventually(() =>
      expect(watching.problems()).toMatchObject([
        {
          code: 'os.others-reboot',
          message: expect.stringMatching(
            /locksmithd.service reboots .*system-upgrade-controller .*kube-system\/kured reboots/,
          ),
          hint: expect.stringMatching(
            /^run `systemctl mask .*; run `.*kubectl delete crd plans.* and `kubectl delete -n kube-system daemonset kured`$/,
          ),
        },
      ]),
    )
  } finally {
    await watching.stop()
  }
})

it('the leader logs a failed scan of the cluster, and scans again ten minutes later', async () => {
  await using api = await ApiServerFake.start()
  await api.request(
    'POST',
    '/apis/apps/v1/namespaces/kube-system/daemonsets',
    daemonSet('kured', { image: 'kured' }),
  )
  const ready = readyStatus()
  const distribution = { ...ready.distribution, healthy: true }
  const status = () => ({ ...ready, cluster: { ...ready.cluster, leader: ready.self.id }, distribution })
  const kubeconfig = vi.fn(async () => api.kubeconfig()).mockRejectedValueOnce(new Error('no kubeconfig yet'))
  const log = vi.fn()
  vi.useFakeTimers({ toFake: ['performance'] })
  onTestFinished(() => void vi.useRealTimers())
  const watching = watchClusterRebooters({
    distribution: () => ({ kind: 'k3s', index: 1 }),
    status,
    kubeconfig,
    log,
  })
  onTestFinished(watching.stop)
  await eventually(() =>
    expect(log).toHaveBeenCalledWith('warn', 'rebooter.unknown', { message: 'no kubeconfig yet' }),
  )

  vi.advanceTimersByTime(10 * 60_000)

  await eventually(() => expect(watching.rebootOperators()).toMatchObject([{ unit: 'kube-system/kured' }]))
})
