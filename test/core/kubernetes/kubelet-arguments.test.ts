import { describe, expect, it } from 'vitest'
import { refusedKubeletArguments } from '../../../src/core/kubernetes/kubelet-arguments.ts'

const ROLE = 'node-role.kubernetes.io/worker'

describe('the check of kubelet arguments', () => {
  it.each([
    [[`--node-label=${ROLE}=true`], ROLE],
    [['--node-label', `${ROLE}=true`], ROLE],
    [['--node-label=a=b,team.k8s.io/x=y'], 'team.k8s.io/x'],
    [[`--kubelet-arg=node-labels=${ROLE}=true`], ROLE],
    [['--kubelet-arg', `--node-labels+=${ROLE}=true`], ROLE],
    [['--node-label=site=a/b'], 'invalid label'],
    [['--node-label=a/b/c=1'], 'invalid label'],
    [['--node-taint=dedicated=db'], 'invalid taint'],
    [['--node-taint=dedicated=db:Noschedule'], 'invalid taint'],
    [['--kubelet-arg=register-with-taints=dedicated'], 'invalid taint'],
    [['--kubelet-arg=eviction-hard=memory.available=100Mi'], 'lacks a <'],
    [['--kubelet-arg=system-reserved=cpu=1,memory:1Gi'], 'lacks a ='],
    [['--kubelet-arg=eviction-hard=memory.available<200MB'], 'value is invalid'],
    [['--kubelet-arg=eviction-hard=memory.available<0Mi'], 'value is invalid'],
    [['--kubelet-arg=eviction-soft=nodefs.available<101%'], 'value is invalid'],
    [['--kubelet-arg=eviction-hard=memory<200Mi'], 'name is invalid'],
    [['--kubelet-arg=eviction-soft-grace-period=memory.available=90'], 'value is invalid'],
    [['--kubelet-arg=eviction-minimum-reclaim=nodefs.available=0%'], 'value is invalid'],
    [['--kubelet-arg=system-reserved=memory=1GB'], 'value is invalid'],
    [['--kubelet-arg=system-reserved=memory=-1Gi'], 'value is invalid'],
    [['--kubelet-arg=kube-reserved=mem=500Mi'], 'name is invalid'],
    [['--kubelet-arg=feature-gates=GracefulNodeShutdown=yes'], 'value is invalid'],
  ])('refuses %j for k3s', (args, text) => {
    expect(refusedKubeletArguments('k3s', ['--debug', ...args])).toMatchObject([
      { index: 1, message: expect.stringContaining(text) },
    ])
  })

  it.each([
    [['--node-label=node.kubernetes.io/pool=a,topology.kubernetes.io/zone=b']],
    [['--node-label=bare', '--node-label=example.org/empty=', '--node-label=a=b, c=d']],
    [['--node-label=notkubernetes.io/x=y']],
    [['--node-taint=node-role.kubernetes.io/control-plane:NoSchedule', '--node-taint=old-']],
    [['--kubelet-arg=eviction-hard=memory.available<100Mi,nodefs.available<5%']],
    [['--kubelet-arg=eviction-hard=imagefs.inodesFree<0%, pid.available < 1e3,nodefs.available<2.5%']],
    [['--kubelet-arg=eviction-soft-grace-period=memory.available=1m30s,nodefs.available=0']],
    [['--kubelet-arg=eviction-minimum-reclaim=memory.available=0Mi,imagefs.available=10%']],
    [['--kubelet-arg=kube-reserved=cpu=.5,memory=1G,ephemeral-storage=1Gi,pid=100']],
    [['--kubelet-arg=feature-gates=AllAlpha=False,InPlacePodVerticalScaling=1']],
    [['--kubelet-arg=eviction-hard=', '--kubelet-arg=flag-of-a-later-release=1']],
    [['--disable-agent', `--node-label=${ROLE}=true`]],
  ])('accepts %j for k3s', (args) => {
    expect(refusedKubeletArguments('k3s', args)).toEqual([])
  })

  it('looks into the --kubelet-extra-args of k0s', () => {
    const args = ['--kubelet-extra-args', `--max-pods=200 --node-labels=${ROLE}=true`]
    expect(refusedKubeletArguments('k0s', args)).toMatchObject([
      { index: 0, hint: expect.stringContaining('distribution.rules') },
    ])
  })
})
