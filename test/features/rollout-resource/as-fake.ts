/** Defines the global that `installFake` embeds in a fake k3s. Import this file before the lab's Kubernetes modules. */
Object.assign(globalThis, { FAKE: { version: 'v1.33.10+k3s1', commit: '0badcafe', timeScale: 0.1 } })
