/**
 * Prepares two k3s releases and an app for the walkthrough. With the real k3s, the machines also get the container
 * images that they would otherwise pull from a registry.
 */

import { copyFileSync, cpSync, mkdirSync, statSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { stringify } from 'yaml'
import { installK3s } from '../../lab/k3s/install.ts'
import { k3sVersion } from '../../lab/k3s/release.ts'
import { CONTAINERD, CONTAINERD_PATH, IMAGES_PATH } from '../../lab/k3s/with-add-ons.ts'
import { writeImages } from '../../lab/kubernetes/images.ts'
import { SHARED_PATH } from '../../lab/machines/lab-machine.ts'
import type { DebianMachine } from '../../lab/manual/debian-machine.ts'
import { FIRST_VERSION, NEXT_VERSION } from '../k3s/machines.ts'
import { testedK3s } from '../k3s/tested-program.ts'
import type { Shop } from './shop.ts'

const APP_IMAGE = 'lab.test/busybox:1'
/**
 * Scales the fake k3s' timers. With the default scale, a Node counts as lost after five seconds, which is too short on
 * a busy host.
 */
const TIME_SCALE = 0.3

/** Whether pods really run. With the fake k3s, an app's objects exist, but the app does not answer. */
export const RUNS_PODS = testedK3s.binary !== null && testedK3s.images !== null

export interface Release {
  /** The binary's path on the host. */
  readonly path: string
  readonly version: string
}

export interface Releases {
  readonly first: Release
  /** The release to upgrade to, or null if the real k3s is tested without K3S_BIN_NEXT. */
  readonly next: Release | null
}

export async function supply(shop: Shop): Promise<Releases> {
  const { binary, next } = testedK3s
  if (binary === null) return fakes(shop)
  const appImage = join(shop.directory, 'app.tar')
  await writeImages(appImage, [{ names: [APP_IMAGE], files: ['/usr/bin/busybox'], command: [] }])
  for (const rack of shop.racks) await prepareKubelet(shop, rack, appImage)
  return { first: await real(binary), next: next === null ? null : await real(next) }
}

async function fakes(shop: Shop): Promise<Releases> {
  // The fake needs Node.js, and the machines cannot read the binary in the checkout.
  copyFileSync(process.execPath, join(shop.directory, 'shared/node'))
  const fake = async (version: string): Promise<Release> => ({
    path: await installK3s(join(shop.directory, version), {
      version,
      timeScale: TIME_SCALE,
      node: `${SHARED_PATH}/node`,
    }),
    version,
  })
  return { first: await fake(FIRST_VERSION), next: await fake(NEXT_VERSION) }
}

async function real(path: string): Promise<Release> {
  return { path, version: await k3sVersion(path) }
}

/** Prepares a kubelet through k3s' own files, so that muster's configuration stays as the manual shows it. */
async function prepareKubelet(shop: Shop, rack: DebianMachine, appImage: string): Promise<void> {
  const images = rack.outside(IMAGES_PATH)
  mkdirSync(images, { recursive: true })
  for (const source of [appImage, testedK3s.images ?? []].flat())
    cpSync(source, statSync(source).isDirectory() ? images : join(images, basename(source)), {
      recursive: true,
    })
  const settings = {
    'kubelet-arg+': ['fail-cgroupv1=false'],
    // The last machine joins as an agent, and a k3s agent refuses to start with a server-only flag.
    ...(rack === shop.racks.at(-1) ? {} : { 'disable+': ['metrics-server'] }),
  }
  const save = (path: string, text: string) =>
    shop.shell(rack, `mkdir -p ${dirname(path)} && cat >${path}`, text)
  await save('/etc/rancher/k3s/config.yaml.d/lab.yaml', stringify(settings))
  await save(CONTAINERD_PATH, CONTAINERD)
}

/** A web server behind an Ingress that responds with `greeting`, and a ConfigMap that contains `greeting`. */
export const appManifest = (greeting: string): string => `apiVersion: v1
kind: ConfigMap
metadata: {name: shop, namespace: default}
data: {greeting: ${greeting}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: default}
spec:
  replicas: 2
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: web
          image: ${APP_IMAGE}
          command: [busybox, sh, -c, 'trap exit TERM; echo ${greeting} >/tmp/index.html; busybox httpd -f -p 8080 -h /tmp & wait']
          readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: default}
spec: {selector: {app: shop}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, namespace: default}
spec:
  rules:
    - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
`
