package disque.spring;

import org.springframework.context.SmartLifecycle;

/** Starts and stops the worker or the outbox's sender with the application. */
final class Background implements SmartLifecycle {
    private final int phase;
    private final Runnable start;
    private final Runnable stop;
    private volatile boolean isRunning;

    Background(int phase, Runnable start, Runnable stop) {
        this.phase = phase;
        this.start = start;
        this.stop = stop;
    }

    @Override
    public void start() {
        start.run();
        isRunning = true;
    }

    /** Blocks, so that the worker's grace period decides how long jobs get, and not Spring's timeout for a phase. */
    @Override
    public void stop() {
        stop.run();
        isRunning = false;
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    @Override
    public int getPhase() {
        return phase;
    }
}
