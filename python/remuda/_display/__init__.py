"""Shows the user what a job does."""
