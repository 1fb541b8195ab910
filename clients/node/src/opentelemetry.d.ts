import type { TracerProvider } from '@opentelemetry/api';

/** Traces all clients and workers of this process. The context travels in job attributes, such as `traceparent`. */
export function enable(provider?: TracerProvider): void;
export function disable(): void;
