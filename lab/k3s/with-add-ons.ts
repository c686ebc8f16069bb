/**
 * Runs the real k3s with its defaults: kubelets, CoreDNS, local-path, ServiceLB, and Traefik from its Helm job. The
 * images come from the release's archive, either directly or through image-mirror.ts.
 */
import { copyFileSync, cpSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { computeFileSha256 } from '../../src/host/base/files/checksum.ts'
import { writeImages } from '../kubernetes/images.ts'
import { type LabHost, succeeded } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { k3sVersion } from './release.ts'

export const EXAMPLE_APP = readFileSync(join(import.meta.dirname, '../../config/examples/shop.yaml'), 'utf8')
/** A test app. Each start of its pod appends a random line to the web page /till/, which is on a volume. */
export const TILL_APP = readFileSync(join(import.meta.dirname, 'till.yaml'), 'utf8')

const AGENT = '/var/lib/rancher/k3s/agent'
/** k3s imports the image archives in this directory at startup. */
export const IMAGES_PATH = `${AGENT}/images`
/** The lab's substitute for the pause image. `supplyAddOns` deletes it, because the release has its own. */
export const PAUSE_ARCHIVE = `${IMAGES_PATH}/lab-pause.tar`
export const CONTAINERD_PATH = `${AGENT}/etc/containerd/config-v3.toml.d/lab.toml`
/** The host may lack CAP_SYS_RESOURCE, which is needed to give a container a lower oom_score_adj than k3s. */
export const CONTAINERD =
  "version = 3\n[plugins.'io.containerd.cri.v1.runtime']\nrestrict_oom_score_adj = true\n"
/** This file points to the machine itself. Otherwise CoreDNS would forward to a name server outside the lab. */
export const RESOLVER_PATH = '/etc/resolv.lab.conf'

/** muster does not use metrics-server, so most tests disable it to save CPU time. */
export const WITHOUT_METRICS = '--disable=metrics-server'
export const WITH_ADD_ONS = [
  WITHOUT_METRICS,
  '--kubelet-arg=fail-cgroupv1=false',
  `--resolv-conf=${RESOLVER_PATH}`,
]

/**
 * Returns the release's archives, and one with the image of the apps above, which it writes into `directory`.
 * @param images an archive, or a folder of archives
 */
export async function archivesFor(images: string, directory: string): Promise<string[]> {
  const own = join(directory, 'apps.tar')
  const names = [/image: (\S+)/.exec(EXAMPLE_APP)?.[1] ?? '']
  await writeImages(own, [{ names, files: ['/usr/bin/busybox'], command: [] }])
  return [
    own,
    ...(statSync(images).isDirectory() ? readdirSync(images).map((name) => join(images, name)) : [images]),
  ]
}

/**
 * Puts k3s into the folder of a cloud-config, and its images below `files` there, for `muster image build`.
 * @returns the keys of `distribution:` that name this k3s
 */
export async function supplyBuild(folder: string, program: string, images: string) {
  copyFileSync(program, join(folder, 'k3s'))
  for (const path of await archivesFor(images, folder))
    cpSync(path, join(folder, 'files', IMAGES_PATH, basename(path)))
  return {
    version: await k3sVersion(program),
    download: { amd64: { checksum: await computeFileSha256(program) } },
  }
}

/** Installs the add-on images before the daemons start. Each machine needs its own /etc and /var/lib. */
export async function supplyAddOns(lab: Lab, images: string, hosts = lab.hosts): Promise<void> {
  const archives = await archivesFor(images, lab.directory)
  const script = `mkdir -p ${IMAGES_PATH}
    rm -f ${PAUSE_ARCHIVE}
    cp "$@" ${IMAGES_PATH}
    sync -f ${IMAGES_PATH} ${RESOLVER_PATH}`
  for (const host of hosts) {
    await prepareForAddOns(host)
    await succeeded(host.exec(['sh', '-ec', script, 'sh', ...archives]))
  }
}

/** Prepares a machine for the flags in `WITH_ADD_ONS`, but gives it no images. */
export async function prepareForAddOns(host: LabHost): Promise<void> {
  const script = `mkdir -p $(dirname ${CONTAINERD_PATH})
    cat >${CONTAINERD_PATH}
    echo nameserver ${host.address} >${RESOLVER_PATH}
    # Like muster's OS image, the machine has no iptables, so k3s uses its bundled programs.
    rm -f /etc/alternatives/ip*tables*`
  await succeeded(host.exec(['sh', '-ec', script], { input: CONTAINERD }))
}
