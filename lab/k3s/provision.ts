/** Prepares a lab machine for the kubelet of the real k3s, on a host with cgroup v1 and without a registry. */
import { dirname, join } from 'node:path'
import { writeImages } from '../kubernetes/images.ts'
import type { LabHost } from '../machines/host.ts'
import type { LabOptions } from '../machines/lab.ts'
import { DISK_PATH } from '../machines/lab-machine.ts'
import { pauseImage } from './pause.ts'
import { CONTAINERD, CONTAINERD_PATH, IMAGES_PATH, PAUSE_ARCHIVE } from './with-add-ons.ts'

/** An image whose container only sleeps. It also serves as the pause image. */
export const SLEEP_IMAGE = 'lab.test/sleep:1'

const BUSYBOX = '/usr/bin/busybox'
const KUBELET_PATH = '/var/lib/rancher/k3s/agent/etc/kubelet.conf.d/50-lab.conf'
const KUBELET = 'apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nfailCgroupV1: false'

/** Returns the lab options for machines that run this k3s binary with a kubelet. */
export const withKubelets = (binary: string): Pick<LabOptions, 'ownDirectories' | 'provision'> => ({
  // Kubelets that share /var/log delete each other's pod logs.
  ownDirectories: ['/etc', '/var/lib', '/var/log'],
  provision: (host) => provision(host, binary),
})

/** Uses drop-in files, because they apply to servers and agents, whatever arguments a test gives to k3s. */
export async function provision(host: LabHost, binary: string): Promise<void> {
  const names = [SLEEP_IMAGE, await pauseImage(host, binary)]
  await writeImages(join(host.access.stateDirectory, '../pause.tar'), [
    { names, files: [BUSYBOX], command: [BUSYBOX, 'sleep', '2147483647'] },
  ])
  const script = `mkdir -p ${IMAGES_PATH} ${dirname(CONTAINERD_PATH)} ${dirname(KUBELET_PATH)}
    cat >${CONTAINERD_PATH}
    echo '${KUBELET}' >${KUBELET_PATH}
    mv ${DISK_PATH}/pause.tar ${PAUSE_ARCHIVE}
    # Like muster's OS image, the machine has no iptables, so k3s uses its bundled programs.
    rm -f /etc/alternatives/ip*tables*
    sync -f ${IMAGES_PATH}`
  const { exitCode, stderr } = await host.exec(['sh', '-ec', script], { input: CONTAINERD })
  if (exitCode !== 0) throw new Error(`cannot prepare ${host.name} for the kubelet: ${stderr}`)
}
